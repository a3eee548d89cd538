package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/times"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/origin"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
	"github.com/sextantdisk/sextant/volume"
)

func restoreVolumeCommand() *cli.Command {
	return &cli.Command{
		Name: "restore", Usage: "make a new volume from the backup of one, as it was at a time", ArgsUsage: "SOURCE NEW",
		Description: "SOURCE is a volume's name or id, or VOLUME@SNAPSHOT; it need not exist any more. The new volume can be used at\n" +
			"once, if SOURCE is in the cluster's own backup. It takes its data over from then on. From another store,\n" +
			"or another cluster, and for moments that are not kept for long, the command brings all over first.",
		Flags: adminFlags(
			stringFlag("time", "now", times.Forms),
			wholeFlag(),
			clusterLostFlag(),
			storeFlag(),
			withFlag(),
		),
		Action: adminFor([]string{"SOURCE", "NEW"}, restoreVolume),
	}
}

func wholeFlag() cli.Flag { return boolFlag("whole", "return when the volume has all its data") }

// clusterLostFlag has a volume be bound to another cluster's backup (K24).
func clusterLostFlag() cli.Flag {
	return boolFlag("cluster-lost", "the cluster that had the volume is lost for good, and deletes nothing: use the new volume at once")
}

func restoreVolume(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	return restoreFrom(ctx, c, m, findMoment)
}

// restoreFrom makes a volume from the moment that find finds of a source.
func restoreFrom(ctx context.Context, c *cli.Context, m *metadata.Client, find func(ctx context.Context, c *cli.Context, m *metadata.Client, s objstore.Store, source string) (saved, pack.Moment, error)) error {
	s, err := findStore(ctx, c, m)
	if err != nil {
		return err
	}
	source, name := c.Args().First(), c.Args().Get(1)
	if err := mustBeNew(ctx, m, name); err != nil {
		return err
	}
	from, moment, err := find(ctx, c, m, s, source)
	if err != nil {
		return err
	}
	v, err := makeFrom(ctx, c, m, name, metadata.Volume{}, from, moment)
	if err != nil {
		return err
	}
	did(c, "volume %s has volume %s as it was at %s", v.Name, from.name, bothTimes(moment.Time))
	return showVolume(c, v)
}

func mustBeNew(ctx context.Context, m *metadata.Client, name string) error {
	_, err := m.Volume(ctx, name)
	if err == nil {
		return block.Errorf(block.Exists, "volume %s exists already", name)
	}
	if errors.Is(err, block.NotFound) {
		return nil
	}
	return err
}

func cloneCommand() *cli.Command {
	return &cli.Command{
		Name: "clone", Usage: "make a copy of a volume that can be written to, at once", ArgsUsage: "SOURCE NEW",
		Description: "SOURCE is a volume, as it is now, or VOLUME@SNAPSHOT, or VOLUME@TIME. The copy takes its data over from its first use on.",
		Flags:       adminFlags(wholeFlag(), clusterLostFlag(), storeFlag(), withFlag()),
		Action:      adminFor([]string{"SOURCE", "NEW"}, cloneVolume),
	}
}

func cloneVolume(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	if strings.Contains(c.Args().First(), "@") {
		return restoreVolume(ctx, c, m)
	}
	return restoreFrom(ctx, c, m, takeMoment)
}

// takeMoment has a moment taken of a volume as it is now.
func takeMoment(ctx context.Context, c *cli.Context, m *metadata.Client, s objstore.Store, source string) (of saved, at pack.Moment, err error) {
	v, err := m.Volume(ctx, source)
	if err != nil {
		return of, at, err
	}
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return of, at, err
	}
	return storedNow(ctx, c, m, v, view.Volume{Store: s, Cluster: info.Cluster, ID: v.ID})
}

// idFrom makes an id for a volume that is made from a moment. Half of it is random, and the other half tells of which
// moment: so restore-cluster knows what was restored before.
func idFrom(source view.Volume, at pack.Moment) block.VolumeID {
	id := metadata.NewVolumeID()
	digest := sha256.Sum256(fmt.Appendf(nil, "%v %v %d", source.Cluster, source.ID, at.Number))
	copy(id[9:], digest[:]) // before that is the version of a UUID
	return id
}

// isFrom reports whether a volume was made from a moment.
func isFrom(id block.VolumeID, source view.Volume, at pack.Moment) bool {
	like := idFrom(source, at)
	return bytes.Equal(id[9:], like[9:])
}

// specFrom is what a volume is made from that is to be as another one was, of which below is the data.
func specFrom(ctx context.Context, c *cli.Context, m *metadata.Client, name string, from saved, at pack.Moment, below *view.View) (metadata.VolumeSpec, error) {
	o := &metadata.Origin{Store: from.at.Store.String(), Cluster: from.at.Cluster, Volume: from.at.ID, Name: from.name, Moment: at.Number, Time: at.Time}
	spec := metadata.VolumeSpec{ID: idFrom(from.at, at), Name: name, Geometry: below.Geometry(), Quorum: metadata.DefaultQuorum, Origin: o}
	keys, err := keysOf(ctx, from)
	if err != nil {
		return spec, err
	}
	stored := keys
	living, unknown := m.Volume(ctx, from.at.ID.String())
	if unknown == nil {
		spec.Quorum, spec.Owner, keys = living.Quorum, living.Owner, living.Keys
		if living.Access != nil { // the store hears of a change later
			spec.Access = &metadata.Access{All: living.Access.All, Clients: living.Access.Clients}
		}
	} else {
		if spec.Access, err = accessOf(ctx, from.at); err != nil {
			return spec, err
		}
		owner, err := from.at.Owner(ctx)
		if err != nil {
			return spec, err
		}
		spec.Owner = metadata.Owner(owner)
	}
	err = inherit(ctx, c, &spec, &metadata.Volume{ID: from.at.ID, Name: from.name, Keys: keys}, stored, errors.Is(unknown, block.NotFound))
	return spec, err
}

// makeFrom makes a volume with what a store has of a moment. As a rule it can be used at once.
// replaced is the volume whose name it is about to take, or the zero Volume.
func makeFrom(ctx context.Context, c *cli.Context, m *metadata.Client, name string, replaced metadata.Volume, from saved, at pack.Moment) (metadata.Volume, error) {
	below, err := from.history.View(at)
	if err != nil {
		return metadata.Volume{}, err
	}
	own, err := isOwnStore(ctx, m, from.at.Store)
	if err != nil {
		return metadata.Volume{}, err
	}
	spec, err := specFrom(ctx, c, m, name, from, at, below)
	if err != nil {
		return metadata.Volume{}, err
	}
	spec.Replaces = replaced.ID
	called := replaced.Name
	create := func() (metadata.Volume, error) { return createWhereItFits(ctx, c, m, spec, cmp.Or(called, name)) }
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return metadata.Volume{}, err
	}
	kept := c.Bool("cluster-lost") || below.Within(info.Cluster) // K24
	if own && !kept {
		did(c, "volume %s takes all its data over first, for that is in the backup of another cluster, which may delete it; if that cluster is lost for good, --cluster-lost saves the wait", cmp.Or(called, name))
	}
	note := func(v metadata.Volume) error {
		if !own {
			return nil
		}
		return view.Volume{Store: from.at.Store, Cluster: info.Cluster, ID: v.ID}.SetSource(ctx, from.at)
	}
	if own && kept && below.Depth() < view.MaxDepth/2 {
		v, err := create()
		if err == nil {
			birth := func() error { return noteBirth(ctx, info.Cluster, from.at.Store, v, cmp.Or(called, name)) }
			if failed := sideBySide(birth, func() error { return note(v) }); failed != nil {
				did(c, "the backup does not know volume %s before it is used: %v", name, failed)
			}
			if c.Bool("whole") {
				if err = bringOver(ctx, c, m, v, below); err == nil {
					v, err = m.Volume(ctx, v.ID.String())
				}
			}
			return v, err
		}
		if !errors.Is(err, block.NotFound) { // else nothing keeps the moment for the volume
			return v, err
		}
	}
	spec.Origin.Loose, spec.Name = true, name+metadata.UnfinishedName
	if left, err := m.Volume(ctx, spec.Name); err == nil && left.Origin != nil && left.Origin.Loose {
		if err := m.DeleteVolume(ctx, left.ID.String(), false); err != nil { // of a command that was killed
			return left, err
		}
	}
	v, err := create()
	if err != nil {
		return v, err
	}
	if err := bringOver(ctx, c, m, v, below); err != nil {
		clean, cancel := context.WithTimeout(context.WithoutCancel(ctx), adminTimeout)
		defer cancel()
		if failed := m.DeleteVolume(clean, v.ID.String(), true); failed != nil {
			err = errors.Join(err, block.Wrap(block.Unavailable, failed, "volume %s is left, and is not whole: delete it", v.Name))
		}
		return v, err
	}
	if failed := note(v); failed != nil {
		did(c, "snapshots of volume %s are found by its id only: %v", from.name, failed)
	}
	return m.RenameVolume(ctx, v.ID.String(), name)
}

// createWhereItFits creates a volume, with three copies if the cluster cannot place the usual
// six. shownName is the volume's name in the message.
func createWhereItFits(ctx context.Context, c *cli.Context, m *metadata.Client, spec metadata.VolumeSpec, shownName string) (metadata.Volume, error) {
	v, err := m.CreateVolume(ctx, spec)
	if errors.Is(err, block.Unavailable) && ctx.Err() == nil && spec.Quorum == metadata.DefaultQuorum {
		spec.Quorum = metadata.Quorum{Copies: 3, Write: 2, Read: 2}
		if v, failed := m.CreateVolume(ctx, spec); failed == nil {
			did(c, "volume %s has 3 copies: the cluster has no place for 6", shownName)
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
func noteBirth(ctx context.Context, cluster block.ClusterID, s objstore.Store, v metadata.Volume, name string) error {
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
		Cluster: cluster, Volume: v.ID, VolumeName: name, Name: pack.Name{Number: 1, Writer: pack.Writer(rand.Uint64() | 1)},
		GroupSize: v.Geometry.PGSize, AllPositions: true,
		Moments: []pack.Moment{{Number: 1, Time: time.Now(), Size: v.Geometry.Size, Origin: &pack.Origin{Cluster: v.Origin.Cluster, Volume: v.Origin.Volume, Moment: v.Origin.Moment}}},
	}
	object, err := b.End(i)
	if err != nil {
		return err
	}
	return s.Put(ctx, i.Name.Key(i.Cluster, i.Volume, pack.Log), object)
}

// isOwnStore reports whether a store is where the cluster backs its volumes up to: so all gateways can
// read it.
func isOwnStore(ctx context.Context, m *metadata.Client, s objstore.Store) (bool, error) {
	all, err := m.Settings(ctx)
	for _, x := range all {
		if x.Name == setting.Backup.Name {
			at, wrong := objstore.ParseAddress(x.Text)
			return wrong == nil && at.String() == s.String(), nil
		}
	}
	return false, err
}

// origins gives volumes what they were made from.
func origins(log *slog.Logger, keys unlocker) func(*metadata.Volume, []block.DataKey) volume.Origin {
	return func(v *metadata.Volume, data []block.DataKey) volume.Origin {
		return origin.New(origin.Config{Open: openStore, Unlock: keys.below(v, data), Clock: clock.Real(), Logger: log}, *v.Origin)
	}
}

// broughtEvery is how often it is looked how far a volume is.
const broughtEvery = 100 * time.Millisecond

// bringOver has a volume take all its data over: the command opens it, as a gateway does. If a gateway
// has it for a client, that one does it.
func bringOver(ctx context.Context, c *cli.Context, m *metadata.Client, v metadata.Volume, from *view.View) error {
	size, err := from.Bytes()
	if err != nil {
		return err
	}
	log, name := slog.New(slog.DiscardHandler), gatewayID(m.Peers())
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	pool := newPool(m, info.Cluster, name, log)
	defer pool.Close()
	manager := volume.NewManager(volume.Config{Pool: pool, Metadata: m, Gateway: name, Description: "restore", Unattended: true, Origin: origins(log, with(c)), Keys: with(c), Logger: log})
	defer manager.Close()
	open, err := manager.Acquire(ctx, v.ID, v.Name)
	if err != nil {
		return err
	}
	defer manager.Release(open)
	p := showTransfer(c, "bringing over volume "+v.Name, size)
	defer p.end()
	for {
		bytes, whole, err := open.Brought()
		p.done.Store(uint64(bytes))
		if whole || err != nil {
			return err
		}
		if err := open.Ended(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(broughtEvery):
		}
	}
}
