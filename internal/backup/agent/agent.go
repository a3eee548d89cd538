package agent

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/upload"
)

// metadataTimeout bounds one request to the metadata service.
const metadataTimeout = 10 * time.Second

// Metadata is the part of the metadata client that the agent uses.
type Metadata interface {
	Volumes(ctx context.Context) ([]metadata.Volume, error)
	Volume(ctx context.Context, nameOrID string) (metadata.Volume, error)
	NoteBackup(ctx context.Context, t metadata.BackupTrouble) error
}

// Volumes opens detached volumes, which starts their upload.
type Volumes interface {
	// Open opens a volume for no client, and returns the epoch of the opening. A client may take the
	// volume over at any time. The caller must call release. Error kind: Held if the volume is in use.
	Open(ctx context.Context, id block.VolumeID, name string) (epoch block.VolumeEpoch, release func(), err error)
}

// Uploads is the gateway's uploader. *upload.Archive implements it.
type Uploads interface {
	Status() []upload.Status
	Hurry(id block.VolumeID, on bool)
}

// Publisher stores the access lists, owners and keys of volumes.
type Publisher func(ctx context.Context, s objstore.Store, cluster block.ClusterID, all []metadata.Volume) error

// Config is what an agent needs.
type Config struct {
	Cluster     block.ClusterID
	Gateway     metadata.GatewayID
	Description string // how status names the gateway
	HasKeys     bool   // the gateway has keys for encrypted volumes

	Metadata Metadata
	Plan     func() (upload.Plan, error) // see NewPlan
	Volumes  Volumes
	Uploads  Uploads
	Publish  Publisher
	// Age deletes the expired backups of deleted volumes, until its context ends.
	Age func(ctx context.Context)

	Clock  clock.Clock
	Rand   rand.Source // nil: a random seed
	Logger *slog.Logger
}

// Agent runs a gateway's background backup work.
type Agent struct {
	watch  *backupWatch
	turns  *turns
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

// Start starts an agent. The caller must call Close.
func Start(cfg Config) *Agent {
	ctx, cancel := context.WithCancel(context.Background())
	seen := newSavedEpochs(cfg.HasKeys)
	a := &Agent{cancel: cancel, turns: newTurns(cfg.Clock)}
	a.watch = &backupWatch{m: cfg.Metadata, plan: cfg.Plan, cluster: cfg.Cluster, archive: cfg.Uploads, clock: cfg.Clock, seen: seen,
		log: cfg.Logger, publish: cfg.Publish, as: metadata.BackupTrouble{Gateway: cfg.Gateway, Description: cfg.Description}}
	t := &tender{m: cfg.Metadata, plan: cfg.Plan, cluster: cfg.Cluster, manager: cfg.Volumes, archive: cfg.Uploads, clock: cfg.Clock,
		rand: newRandom(cfg.Rand), log: cfg.Logger, seen: seen, turns: a.turns}
	for _, run := range []func(context.Context){a.watch.run, t.run, cfg.Age} {
		a.tasks.Go(func() { run(ctx) })
	}
	return a
}

// Close stops the agent and waits for its goroutines.
func (a *Agent) Close() {
	a.cancel()
	a.tasks.Wait()
	a.turns.tasks.Wait()
}

// Trouble returns the text for /healthz while the gateway cannot store backups, and "" otherwise.
func (a *Agent) Trouble() string { return a.watch.told() }

// Waiting returns the volumes that wait for a failing store, by name, and since when.
func (a *Agent) Waiting() map[string]time.Time { return a.watch.waits() }
