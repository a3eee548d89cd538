package restore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Options control how a volume is created from a restore point.
type Options struct {
	Whole       bool // return only when the volume has all its data
	ClusterLost bool // the source's cluster is permanently lost, and deletes nothing (K24)
}

// Restored is a new volume and the restore point it was created from.
type Restored struct {
	Volume metadata.Volume
	From   Point
}

// Restore creates the volume name from the restore point ref.
func (c *Client) Restore(ctx context.Context, ref Ref, name string, o Options) (Restored, error) {
	if err := c.mustBeNew(ctx, name); err != nil {
		return Restored{}, err
	}
	p, err := c.Resolve(ctx, ref)
	if err != nil {
		return Restored{}, err
	}
	v, err := c.Create(ctx, p, name, o)
	return Restored{v, p}, err
}

// Clone creates the volume name from the current state of source. Unlike Restore, it
// fails if the latest writes cannot be stored.
func (c *Client) Clone(ctx context.Context, source, name string, o Options) (Restored, error) {
	if err := c.mustBeNew(ctx, name); err != nil {
		return Restored{}, err
	}
	v, err := c.Meta.Volume(ctx, source)
	if err != nil {
		return Restored{}, err
	}
	at, err := c.placeOf(ctx, v)
	if err != nil {
		return Restored{}, err
	}
	var p Point
	if p.Backup, p.Moment, err = c.storedNow(ctx, v, at); err != nil {
		return Restored{}, err
	}
	v, err = c.Create(ctx, p, name, o)
	return Restored{v, p}, err
}

// Create creates the volume name from a resolved restore point.
func (c *Client) Create(ctx context.Context, p Point, name string, o Options) (metadata.Volume, error) {
	return c.create(ctx, p, name, metadata.Volume{}, o)
}

func (c *Client) mustBeNew(ctx context.Context, name string) error {
	_, err := c.Meta.Volume(ctx, name)
	if err == nil {
		return block.Errorf(block.Exists, "volume %s exists already", name)
	}
	if errors.Is(err, block.NotFound) {
		return nil
	}
	return err
}

// idFrom makes an id for a volume that is made from a moment. Half of it is random, and the other half tells of which
// moment: so restore-cluster knows what was restored before.
func (c *Client) idFrom(source view.Volume, at pack.Moment) block.VolumeID {
	id := c.newID()
	copy(id[9:], pointDigest(source, at)) // before that is the version of a UUID
	return id
}

// isFrom reports whether a volume was made from a moment.
func isFrom(id block.VolumeID, source view.Volume, at pack.Moment) bool {
	return bytes.HasPrefix(pointDigest(source, at), id[9:])
}

func pointDigest(source view.Volume, at pack.Moment) []byte {
	digest := sha256.Sum256(fmt.Appendf(nil, "%v %v %d", source.Cluster, source.ID, at.Number))
	return digest[:]
}

// Spec is what a volume is made from that is to be as another one was, of which below is the data.
func (c *Client) Spec(ctx context.Context, name string, from Backup, at pack.Moment, below *view.View) (metadata.VolumeSpec, error) {
	o := &metadata.Origin{Store: from.At.Store.String(), Cluster: from.At.Cluster, Volume: from.At.ID, Name: from.Name, Moment: at.Number, Time: at.Time}
	spec := metadata.VolumeSpec{ID: c.idFrom(from.At, at), Name: name, Geometry: below.Geometry(), Quorum: metadata.DefaultQuorum, Origin: o}
	keys, err := from.Keys(ctx)
	if err != nil {
		return spec, err
	}
	stored := keys
	living, unknown := c.Meta.Volume(ctx, from.At.ID.String())
	if unknown == nil {
		spec.Quorum, spec.Owner, keys = living.Quorum, living.Owner, living.Keys
		if living.Access != nil { // the store hears of a change later
			spec.Access = &metadata.Access{All: living.Access.All, Clients: living.Access.Clients}
		}
	} else {
		if spec.Access, err = StoredAccess(ctx, from.At); err != nil {
			return spec, err
		}
		owner, err := from.At.Owner(ctx)
		if err != nil {
			return spec, err
		}
		spec.Owner = metadata.Owner(owner)
	}
	err = c.Inherit(ctx, &spec, &metadata.Volume{ID: from.At.ID, Name: from.Name, Keys: keys}, stored, errors.Is(unknown, block.NotFound))
	return spec, err
}

// create makes a volume with what a store has of a moment. As a rule it can be used at once.
// replaced is the volume whose name it is about to take, or the zero Volume.
func (c *Client) create(ctx context.Context, p Point, name string, replaced metadata.Volume, o Options) (metadata.Volume, error) {
	from, at := p.Backup, p.Moment
	below, err := from.History.View(at)
	if err != nil {
		return metadata.Volume{}, err
	}
	own, err := c.isOwnStore(ctx)
	if err != nil {
		return metadata.Volume{}, err
	}
	spec, err := c.Spec(ctx, name, from, at, below)
	if err != nil {
		return metadata.Volume{}, err
	}
	spec.Replaces = replaced.ID
	called := replaced.Name
	create := func() (metadata.Volume, error) { return c.createWhereItFits(ctx, spec, cmp.Or(called, name)) }
	info, err := c.Meta.ClusterInfo(ctx)
	if err != nil {
		return metadata.Volume{}, err
	}
	kept := o.ClusterLost || below.Within(info.Cluster) // K24
	if own && !kept {
		c.notify("volume %s takes all its data over first, for that is in the backup of another cluster, which may delete it; if that cluster is lost for good, --cluster-lost saves the wait", cmp.Or(called, name))
	}
	note := func(v metadata.Volume) error {
		if !own {
			return nil
		}
		return view.Volume{Store: from.At.Store, Cluster: info.Cluster, ID: v.ID}.SetSource(ctx, from.At)
	}
	if own && kept && below.Depth() < view.MaxDepth/2 {
		v, err := create()
		if err == nil {
			birth := func() error { return c.noteBirth(ctx, info.Cluster, v, cmp.Or(called, name)) }
			if failed := sideBySide(birth, func() error { return note(v) }); failed != nil {
				c.notify("the backup does not know volume %s before it is used: %v", name, failed)
			}
			if o.Whole {
				if err = c.Fill(ctx, v, below); err == nil {
					v, err = c.Meta.Volume(ctx, v.ID.String())
				}
			}
			return v, err
		}
		if !errors.Is(err, block.NotFound) { // else nothing keeps the moment for the volume
			return v, err
		}
	}
	spec.Origin.Loose, spec.Name = true, name+metadata.UnfinishedName
	if left, err := c.Meta.Volume(ctx, spec.Name); err == nil && left.Origin != nil && left.Origin.Loose {
		if err := c.Meta.DeleteVolume(ctx, left.ID.String(), false); err != nil { // of a command that was killed
			return left, err
		}
	}
	v, err := create()
	if err != nil {
		return v, err
	}
	if err := c.Fill(ctx, v, below); err != nil {
		clean, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if failed := c.Meta.DeleteVolume(clean, v.ID.String(), true); failed != nil {
			err = errors.Join(err, block.Wrap(block.Unavailable, failed, "volume %s is left, and is not whole: delete it", v.Name))
		}
		return v, err
	}
	if failed := note(v); failed != nil {
		c.notify("snapshots of volume %s are found by its id only: %v", from.Name, failed)
	}
	return c.Meta.RenameVolume(ctx, v.ID.String(), name)
}

// createWhereItFits creates a volume, with three copies if the cluster cannot place the usual
// six. shownName is the volume's name in the message.
func (c *Client) createWhereItFits(ctx context.Context, spec metadata.VolumeSpec, shownName string) (metadata.Volume, error) {
	v, err := c.Meta.CreateVolume(ctx, spec)
	if errors.Is(err, block.Unavailable) && ctx.Err() == nil && spec.Quorum == metadata.DefaultQuorum {
		spec.Quorum = metadata.Quorum{Copies: 3, Write: 2, Read: 2}
		if v, failed := c.Meta.CreateVolume(ctx, spec); failed == nil {
			c.notify("volume %s has 3 copies: the cluster has no place for 6", shownName)
			return v, nil
		}
	}
	return v, err
}

// sideBySide does two things at once, and gives the first error.
func sideBySide(one, other func() error) error {
	var tasks errgroup.Group
	tasks.Go(one)
	tasks.Go(other)
	return tasks.Wait()
}

// noteBirth stores the first moment of a new volume: what it was made from. So the store knows it before
// anybody has used it.
func (c *Client) noteBirth(ctx context.Context, cluster block.ClusterID, v metadata.Volume, name string) error {
	if v.Origin == nil {
		return nil
	}
	keys, err := metadata.EncodeKeys(v.Keys)
	if err != nil {
		return err
	}
	b := pack.NewBuilder()
	b.Begin(1)
	i := pack.Info{
		Keys:    keys,
		Cluster: cluster, Volume: v.ID, VolumeName: name, Name: pack.Name{Number: 1, Writer: pack.Writer(c.random() | 1)},
		GroupSize: v.Geometry.PGSize, AllPositions: true,
		Moments: []pack.Moment{{Number: 1, Time: c.Clock.Now(), Size: v.Geometry.Size, Origin: &pack.Origin{Cluster: v.Origin.Cluster, Volume: v.Origin.Volume, Moment: v.Origin.Moment}}},
	}
	object, err := b.End(i)
	if err != nil {
		return err
	}
	return c.Store.Put(ctx, i.Name.Key(i.Cluster, i.Volume, pack.Log), object)
}
