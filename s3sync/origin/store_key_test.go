package origin_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/origin"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

func TestK53ReadWaitsForTheKeyService(t *testing.T) {
	f := &slowStore{T: t, store: memstore.New(), build: pack.NewBuilder(), cluster: block.ClusterID{1}, volume: block.VolumeID{2}, point: 1}
	f.put(pack.Log, pack.Name{Epoch: 1, Number: 1, Writer: 2}, pack.Name{}, 0, 0, 8)
	failures := make(chan error, 2)
	failures <- block.Errorf(block.Invalid, "no key")
	failures <- block.Errorf(block.Unavailable, "the key service is down")
	close(failures)
	o := origin.New(origin.Config{Clock: clock.Real(), Logger: slog.New(slog.DiscardHandler),
		Open: func(context.Context, string) (objstore.Store, error) { return f.store, <-failures }},
		metadata.Origin{Cluster: f.cluster, Volume: f.volume, Moment: f.point})
	defer o.Close()

	to := make([]byte, block.Size)
	if err := o.Read(t.Context(), 0, 0, to); !errors.Is(err, block.Invalid) {
		t.Fatalf("read without a key: %v; want Invalid", err)
	}
	if err := o.Read(t.Context(), 0, 0, to); err != nil || to[0] != 1 {
		t.Fatalf("read during a short outage: %d, %v; want 1", to[0], err)
	}
}
