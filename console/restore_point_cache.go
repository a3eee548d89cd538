package console

import (
	"context"
	"maps"
	"net/url"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/console/page"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
)

const (
	// rereadEvery is how long a volume's restore points stay cached, because each read costs
	// requests to the backup store.
	rereadEvery = time.Minute
	// rereadSoon is how soon a page polls again while the backup is being read.
	rereadSoon = time.Second
	// maxCachedVolumes limits the volumes whose restore points are cached.
	maxCachedVolumes = 8
	readTimeout      = time.Minute
)

// Past reads a volume's restore points from the cluster's backup.
type Past func(ctx context.Context, volume block.VolumeID) *page.Past

// restorePointReader reads restore points in the background for the restore page. It runs at most one read per
// volume at a time.
type restorePointReader struct {
	read   Past // nil if the backup cannot be read
	poller *poller
	clock  clock.Clock
	ctx    context.Context //nolint:containedctx // a console's life, which no request ends
	tasks  *sync.WaitGroup
	mu     struct {
		sync.Mutex
		began map[block.VolumeID]time.Time
		busy  map[block.VolumeID]bool
	}
}

// want starts reading the restore points of the page's volume, unless they are cached. It reports
// whether a read is in progress.
func (r *restorePointReader) want(known *page.Known, at *url.URL) (reading bool) {
	id, about := page.Remembered(known, at)
	if !about || r.read == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.clock.Now(); !r.mu.busy[id] && now.Sub(r.mu.began[id]) >= rereadEvery {
		r.mu.began[id], r.mu.busy[id] = now, true
		r.tasks.Go(func() { r.fetch(id) })
	}
	return r.mu.busy[id]
}

func (r *restorePointReader) fetch(id block.VolumeID) {
	ctx, cancel := context.WithTimeout(r.ctx, readTimeout)
	defer cancel()
	past := r.read(ctx, id)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.mu.busy, id)
	r.poller.update(func(k *page.Known) {
		all := maps.Clone(k.Pasts)
		if all == nil {
			all = make(map[block.VolumeID]*page.Past)
		}
		all[id] = past
		for len(all) > maxCachedVolumes {
			oldest := id
			for other := range all {
				if r.mu.began[other].Before(r.mu.began[oldest]) {
					oldest = other
				}
			}
			delete(all, oldest)
			delete(r.mu.began, oldest)
		}
		k.Pasts = all
	})
}
