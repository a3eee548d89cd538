package volume

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// Metadata is what a volume needs of the metadata service; *metadata.Client
// is one.
type Metadata interface {
	Volume(ctx context.Context, nameOrID string) (metadata.Volume, error)
	OpenVolume(ctx context.Context, r metadata.OpenRequest) (metadata.Opened, error)
	OpenDone(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, unopened []block.PGIndex) error
	CloseVolume(ctx context.Context, r metadata.CloseRequest) error
	RenewLease(ctx context.Context, r metadata.LeaseReport) (metadata.LeaseReply, error)
	EnsurePG(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, index block.PGIndex) (metadata.PGConfig, error)
	PG(ctx context.Context, nameOrID string, epoch block.VolumeEpoch, index block.PGIndex) (metadata.PGConfig, error)
	MarkHydrated(ctx context.Context, r metadata.ChangeRef) (metadata.PGConfig, error)
	FinishChange(ctx context.Context, r metadata.ChangeRef) (metadata.PGConfig, error)
	ForgetMoments(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, before time.Time) ([]metadata.Snapshot, error)
	EndOrigin(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch) error
	NoteRewritten(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, key block.KeyNumber, upTo block.ByteCount, all bool) error
	OldestMoment(ctx context.Context, volume block.VolumeID, epoch, of block.VolumeEpoch) error
	ForgetOrigin(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch) error
	NoteAttached(ctx context.Context, volume block.VolumeID, epoch block.VolumeEpoch, number metadata.NoteNumber, all []metadata.Attachment) error
}

// Defaults and bounds.
const (
	// DefaultHold is how long requests wait for a quorum (B5).
	DefaultHold = 60 * time.Second
	// maxPendingBytes bounds what is admitted and not done: payload, and opBytes
	// for each operation (R10).
	maxPendingBytes = 128 * block.MiB
	// opBytes is what an operation counts for beside its payload.
	opBytes = 128
)

// Config is how a volume is opened.
type Config struct {
	Pool     *Pool
	Metadata Metadata
	Gateway  metadata.GatewayID
	// Description tells people where the gateway runs.
	Description string
	// Takeover takes the volume from another gateway, even from one that
	// lives.
	Takeover bool
	Client   string           // for whom it is opened, if the client has named itself (A7)
	caller   *metadata.Served // that client's identity, or nil
	// Unattended: it is opened for no client.
	Unattended bool
	keeper     bool          // see Tend
	Hold       time.Duration // 0: DefaultHold
	Logger     *slog.Logger
	Archive    Archive // backs the volume up, if not nil
	// Origin gives what a volume, which has such data keys, was made from; nil: volumes that lack some of it cannot be opened.
	Origin func(of *metadata.Volume, keys []block.DataKey) Origin
	// Keys unwraps the data keys of an encrypted volume that is about to be opened, last the one for writing. nil:
	// such volumes cannot be opened.
	Keys func(ctx context.Context, v *metadata.Volume) ([]block.DataKey, error)
	// Notes, if not nil, are counters that the gateway tells with each renewal of the lease.
	Notes func() map[string]uint64
	// Ended, if not nil, is called once when the volume has ended by itself.
	Ended func(err error)
}

// Volume is an opened volume: this gateway is its only writer as long as it
// lives.
type Volume struct {
	tenure    // since when it is, and whether it still is
	placement // its groups
	guests    // its clients
	absent    absent
	opening   opening
	changes   changes

	pending  admission
	limits   limits
	stranded stranded
	sealing  *sealing     // nil: it is not encrypted
	keeping  atomic.Int64 // groups whose rings hold something
	budget   hedgeBudget
	ticker   ticker
	counters Counters
	source   *origin                // what it was made from; nil: it had all its data when it was opened
	origin   atomic.Pointer[origin] // the same; nil: it has all its data
	crowded  atomic.Bool            // see metadata.LeaseReply
	tap      *Tap                   // nil: there is no backup
	backup   Backup
}

// newVolume is a volume without groups, of which nothing runs yet.
func newVolume(cfg Config, info metadata.Volume, clean bool) *Volume {
	v := &Volume{tenure: tenure{cfg: cfg, info: info, epoch: info.Epoch, clean: clean, jobs: newJobs()}}
	v.log = cfg.Logger.With("volume", info.Name, "epoch", uint32(v.epoch))
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.over = v.tellOver
	v.placement = placement{tenure: &v.tenure, newGroup: func(cfg metadata.PGConfig) (*group, error) { return newGroup(v, cfg) }}
	v.placement.mu.placing = map[block.PGIndex]*placing{}
	v.size.Store(uint64(info.Geometry.Size))
	v.guests.tenure, v.absent.tenure = &v.tenure, &v.tenure
	v.guests.mu.access.list, v.wanted = info.Access, make(chan struct{}, 1)
	v.guests.failed, v.roll.list = &v.stranded, info.Access.Last()
	v.changes = changes{placement: &v.placement, ready: make(chan struct{}, 1)}
	v.opening = opening{placement: &v.placement, changes: &v.changes, whole: make(chan struct{})}
	v.pending.init(maxPendingBytes, cfg.Pool.cfg.Clock)
	v.limits.clock = cfg.Pool.cfg.Clock
	v.limits.set(info.Limits)
	v.ticker.doze = newDoze()
	v.budget.tokens.Store(hedgeBurst)
	return v
}

// Open opens a volume as its new writer: a new epoch from the metadata
// service, then the groups are opened, first those that are used (protocol
// §2.5). The volume is given by name, or by id in its printed form. Error kinds:
// NotFound, Held, Unavailable, Invalid.
func Open(ctx context.Context, nameOrID string, cfg Config) (*Volume, error) {
	if cfg.Hold == 0 {
		cfg.Hold = DefaultHold
	}
	var keys []block.DataKey
	sent, request := cfg.Pool.now(), metadata.OpenRequest{
		Volume: nameOrID, Gateway: cfg.Gateway, Description: cfg.Description, Takeover: cfg.Takeover, Client: cfg.Client, Caller: cfg.caller, Unattended: cfg.Unattended, Keeper: cfg.keeper,
	}
	opened, err := cfg.Metadata.OpenVolume(ctx, request)
	for err == nil && opened.Locked {
		if keys, err = unwrap(ctx, cfg, &opened.Volume); err == nil {
			sent, request.Unwrapped = cfg.Pool.now(), opened.Volume.Keys.Revision
			opened, err = cfg.Metadata.OpenVolume(ctx, request)
		}
	}
	if err != nil {
		return nil, err
	}
	usesOrigin := opened.Volume.Origin.Needed() && !cfg.keeper // a repair worker reads no data
	if usesOrigin && cfg.Origin == nil {
		return nil, block.Errorf(block.Invalid, "volume %s has not all its data yet, and this program cannot bring it over", nameOrID)
	}
	v := newVolume(cfg, opened.Volume, opened.CleanHandover)
	if v.sealing, err = newSealing(&v.tenure, keys); err != nil {
		return nil, err
	}
	v.confirmed.Store(int64(sent))
	if !v.clean {
		v.emptyUntil = v.now() + quorum.LeaseWait
		v.knownUntil = v.emptyUntil - opened.FormerFor
	}
	if usesOrigin {
		v.source = newOrigin(v, cfg.Origin(&v.info, keys))
		v.origin.Store(v.source)
	}
	v.unattended.Store(cfg.Unattended)
	v.guests.mu.waiting, v.roll.all = opened.Waiting, opened.Attached
	if cfg.Archive != nil {
		v.tap = &Tap{v: v, clock: newDoze()}
	}
	if err := v.begin(opened.PGs); err != nil {
		return nil, err
	}
	v.opening.mu.left = len(opened.PGs)
	v.log.Info("volume opened", "groups", len(opened.PGs), "clean", v.clean, "size", v.info.Geometry.Size.String())
	var b outbox
	v.eachGroup(func(g *group) { g.attach(&b) })
	b.run()
	if v.tap != nil {
		v.backup = cfg.Archive.Opened(v.tap)
	}
	v.spawn(func() { v.runJobs(v.ctx) })
	v.spawn(v.runClock)
	v.spawn(v.keepLease)
	v.spawn(v.changes.run)
	v.spawn(v.opening.run)
	if o := v.lower(); o != nil {
		v.spawn(o.fill)
	}
	if v.sealing != nil {
		v.spawn((&rewriter{v, v.sealing}).run)
	}
	return v, nil
}

// tellOver tells everybody that the volume has ended by itself.
func (v *Volume) tellOver(b *outbox, err error) {
	if errors.Is(err, block.Fenced) && v.deserted() { // H2, A7
		v.log.Info("another gateway has the volume now; nobody used it here")
	} else {
		v.log.Error("volume ended", "err", err)
	}
	v.abandon(b)
	v.endBackup(false)
	if v.cfg.Ended != nil {
		v.cfg.Ended(err)
	}
	v.cancel()
}

// abandon tells everybody who waits that it is over.
func (v *Volume) abandon(b *outbox) {
	v.pending.close()
	for _, f := range v.giveUpPlacing() {
		f(b, nil, v.ended())
	}
	v.absent.fail(b, 0, v.ended())
	v.eachGroup(func(g *group) {
		g.detach()
		g.abandon(b)
	})
	b.run()
}

// Close ends the volume in good order: nothing may be under way any more. It
// says goodbye to the metadata service, so that the next gateway need not wait
// (R14). It may be called again, and after the volume has ended by itself.
func (v *Volume) Close(ctx context.Context) error {
	settled := v.clean || v.leasesSettled()
	if v.backup != nil && v.ended() == nil {
		v.backup.Last()
	}
	err := block.Errorf(block.Closed, "volume %s was closed", v.info.Name)
	if !v.dead.CompareAndSwap(nil, &err) {
		v.cancel()
		v.source.close()
		v.tasks.Wait()
		v.endBackup(false)
		return nil
	}
	settled = settled && !v.writesInDoubt()
	var b outbox
	v.abandon(&b)
	v.cancel()
	v.source.close()
	v.tasks.Wait()
	bye := v.cfg.Metadata.CloseVolume(ctx, metadata.CloseRequest{Volume: v.info.ID, Epoch: v.epoch, ReadLeasesExpired: settled})
	v.endBackup(bye == nil)
	if bye != nil && !errors.Is(bye, block.NotFound) && !errors.Is(bye, block.Fenced) {
		return bye
	}
	v.log.Info("volume closed", "clean", settled)
	return nil
}

// leasesSettled reports whether no gateway before this one can still read.
func (v *Volume) leasesSettled() bool {
	ok := v.now() >= v.emptyUntil
	v.eachGroup(func(g *group) {
		g.mu.Lock()
		ok = ok && (g.mu.machine.LeaseSettled() || g.born == v.epoch)
		g.mu.Unlock()
	})
	return ok
}
