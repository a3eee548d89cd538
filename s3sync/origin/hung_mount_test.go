package origin_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/origin"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// A directory store on a hung mount ignores cancellation. Whichever request hangs, the calls that a
// volume makes return when it is closed, and so does Close.
func TestCloseAbandonsAHungMount(t *testing.T) {
	for answered, hung := int64(0), true; hung; answered++ {
		synctest.Test(t, func(t *testing.T) {
			f := &slowStore{T: t, store: memstore.New(), build: pack.NewBuilder(), cluster: block.ClusterID{1}, volume: block.VolumeID{2}, point: 1}
			f.put(pack.Log, pack.Name{Epoch: 1, Number: 1, Writer: 2}, pack.Name{}, 0, 0, 64)
			var requests atomic.Int64
			mount, remount := context.WithTimeout(context.Background(), time.Hour)
			defer remount()
			f.store.Before = func(memstore.Request) error {
				if requests.Add(1) > answered {
					<-mount.Done()
				}
				return nil
			}
			o := origin.New(origin.Config{Clock: clock.Real(), Logger: slog.New(slog.DiscardHandler),
				Open: func(context.Context, string) (objstore.Store, error) { return f.store, nil }},
				metadata.Origin{Cluster: f.cluster, Volume: f.volume, Moment: f.point})
			open, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			began := time.Now()
			_, err := o.Groups(open)
			err = errors.Join(err, o.Read(open, 0, 0, make([]byte, block.Size)))
			o.Close()
			if hung = requests.Load() > answered; hung != (err != nil) || time.Since(began) > 5*time.Second {
				t.Errorf("the mount hangs after %d requests: the reads return %v, and Close ends after %v", answered, err, time.Since(began))
			}
		})
	}
}
