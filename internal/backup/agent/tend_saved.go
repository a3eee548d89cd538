package agent

import (
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/upload"
)

// savedEpochs are those at which volumes were found to be saved in the cluster's store.
type savedEpochs struct {
	keys  bool          // the gateway has some: else others store encrypted volumes
	moved chan struct{} // has a token when the cluster has another store
	mu    sync.Mutex
	known bool   // whether there is a store
	store string // which one; empty: none
	at    map[block.VolumeID]block.VolumeEpoch
	// absent are those at which the store had nothing of a volume, or which nobody has looked for since there is
	// another store.
	absent map[block.VolumeID]block.VolumeEpoch
}

func newSavedEpochs(keys bool) *savedEpochs {
	return &savedEpochs{keys: keys, moved: make(chan struct{}, 1), at: map[block.VolumeID]block.VolumeEpoch{}, absent: map[block.VolumeID]block.VolumeEpoch{}}
}

// follow forgets what was found in another store. It reports whether the cluster has another one than it had.
func (s *savedEpochs) follow(p upload.Plan) bool {
	if p.Unable != nil {
		return false // it is told when it can be used
	}
	now := ""
	if p.Store != nil {
		now = p.Store.String()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	before, known := s.store, s.known
	s.store, s.known = now, true
	if !known || before == now {
		return false
	}
	clear(s.at)
	clear(s.absent)
	select {
	case s.moved <- struct{}{}:
	default:
	}
	return true
}

// note notes that a store has all of a volume.
func (s *savedEpochs) note(store string, id block.VolumeID, e block.VolumeEpoch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.store == store {
		s.at[id] = e
		delete(s.absent, id)
	}
}

// miss notes that the store has nothing of volumes, or may have nothing.
func (s *savedEpochs) miss(all ...metadata.Volume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range all {
		s.absent[v.ID] = v.Epoch
	}
}

// missed are the names of those of which that is so still.
func (s *savedEpochs) missed(all []metadata.Volume) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range all {
		if e, absent := s.absent[v.ID]; absent && e == v.Epoch {
			names = append(names, v.Name)
		}
	}
	return names
}

// lacks reports whether the backup of a volume that nobody uses may lack something.
func (s *savedEpochs) lacks(v metadata.Volume) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !v.Leased && !v.Unsaved && !v.Deleting && v.PGs > 0 && v.Epoch != s.at[v.ID]
}
