package state

import (
	"github.com/sextantdisk/sextant/internal/backup/ledger"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// cluster is what is agreed about the cluster as a whole.
type cluster struct {
	id      block.ClusterID // zero before it is agreed
	level   uint32
	applied Index
	seconds uint64 // the agreed time (H23)
	stores  bool   // volumes are backed up
	// ledger holds the backup records. It is nil below record.Level.
	ledger *ledger.Ledger
}

// Applied is the index of the last command applied.
func (cl *cluster) Applied() Index { return cl.applied }

// Level is the version that commands and snapshots are written in. Members know
// it, all of them, or have to be upgraded before they go on; so those of an older
// program can read everything until it rises.
func (cl *cluster) Level() uint32 { return cl.level }

// Cluster is the cluster's id, zero before it is agreed.
func (cl *cluster) Cluster() block.ClusterID { return cl.id }

// Found gives a state that knows nothing its cluster, at the newest level.
func (cl *cluster) Found(id block.ClusterID) {
	cl.id, cl.level = id, Version
}

// Stamp gives a command the version that it is to be written in: the agreed level,
// or, if it raises that, the level to come.
func (cl *cluster) Stamp(c *pb.Command) {
	c.Version = max(cl.level, c.GetSetLevel().GetLevel(), c.GetInitCluster().GetLevel())
}

func (cl *cluster) initCluster(c *pb.InitCluster) error {
	id, err := metadata.IDFromPB[block.ClusterID]("cluster", c.GetCluster())
	switch {
	case err != nil:
		return err
	case id.IsZero():
		return block.Errorf(block.Invalid, "a cluster needs an id")
	case !cl.id.IsZero() && cl.id != id:
		return block.Errorf(block.Exists, "the cluster has id %s already, not %s", cl.id, id)
	case cl.id.IsZero() && c.GetLevel() > cl.level:
		if err := cl.setLevel(&pb.SetLevel{Level: c.GetLevel()}); err != nil {
			return err
		}
	}
	cl.id = id
	return nil
}

// setLevel raises the agreed level. It never goes back: what was written since
// cannot be read below it. Error kinds: Version, Stale.
func (cl *cluster) setLevel(c *pb.SetLevel) error {
	switch level := c.GetLevel(); {
	case level > Version:
		return block.Errorf(block.Version, "the cluster goes over to level %d, this program knows up to %d: install a newer Sextant", level, Version)
	case level < cl.level:
		return block.Errorf(block.Stale, "the cluster is at level %d, it cannot go back to %d", cl.level, level)
	default:
		cl.level = level
		return nil
	}
}
