package agent

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore/dir"
	"github.com/sextantdisk/sextant/s3sync/upload"
)

// TestNewStoreLacksWhatTheOldOneHas: that a volume is saved holds for the store where that was seen.
func TestNewStoreLacksWhatTheOldOneHas(t *testing.T) {
	one, other := upload.Plan{Store: dir.New("/one")}, upload.Plan{Store: dir.New("/other")}
	v := metadata.Volume{ID: block.VolumeID{1}, Name: "v", Epoch: 3, PGs: 1}
	s := newSavedEpochs(false)
	if s.follow(one) || len(s.moved) != 0 {
		t.Error("the first store counts as another one")
	}
	s.note("/one", v.ID, 3)
	if s.follow(one) || s.lacks(v) {
		t.Error("a volume that was saved counts as lacking")
	}
	if s.follow(upload.Plan{Unable: block.Errorf(block.Invalid, "it is not mounted")}) || s.lacks(v) {
		t.Error("a store that is away for a moment counts as another one")
	}
	if !s.follow(other) || len(s.moved) != 1 || !s.lacks(v) {
		t.Error("the new store counts as one that has the volume")
	}
	s.miss(v)
	s.note("/one", v.ID, 3) // it came late
	if got := s.missed([]metadata.Volume{v}); !slices.Equal(got, []string{"v"}) || !s.lacks(v) {
		t.Errorf("the new store lacks %q", got)
	}
	s.note("/other", v.ID, 4)
	if v.Epoch = 4; s.lacks(v) || len(s.missed([]metadata.Volume{v})) != 0 {
		t.Error("the new store has the volume, and counts as one that lacks it")
	}
}

// TestOneVolumeDoesNotHoldUpOthers: one that cannot be opened, or of which nothing gets stored, would else keep all
// behind it without a backup. Nor do those whose backup takes hours hold up those that lack little.
func TestOneVolumeDoesNotHoldUpOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns, free, had := newTurns(clock.Real()), make(chan struct{}), atomic.Int32{}
		ids := []block.VolumeID{{1}, {2}, {3}, {4}}
		take := func() {
			if had.Add(1) == 1 {
				<-free
			}
		}
		for _, id := range ids {
			turns.give(t.Context(), id, groups, take)
		}
		if synctest.Wait(); int(had.Load()) != len(ids) {
			t.Errorf("%d of %d volumes have had their turn, and one holds up the others", had.Load(), len(ids))
		}
		if busy := slices.DeleteFunc(ids, func(id block.VolumeID) bool { return !turns.has(id) }); len(busy) != 1 {
			t.Errorf("%d volumes have their turn still, want the one that takes long", len(busy))
		}
		for _, id := range []block.VolumeID{{5}, {6}, {7}} {
			turns.give(t.Context(), id, groups, func() { <-free })
		}
		turns.give(t.Context(), block.VolumeID{8}, latest, take)
		if synctest.Wait(); int(had.Load()) != len(ids)+1 {
			t.Error("a volume that lacks little waits for those that lack much")
		}
		close(free)
		if synctest.Wait(); turns.has(block.VolumeID{7}) {
			t.Error("a volume that has had its turn gets no other one")
		}
	})
}

// TestVolumeThatCannotBeReadRests: each turn reads it from the beginning.
func TestVolumeThatCannotBeReadRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns, id := newTurns(clock.Real()), block.VolumeID{1}
		turns.rest(id, tendRest)
		<-time.After(tendRest - 1)
		if !turns.has(id) {
			t.Error("it is read again at once")
		}
		if <-time.After(time.Nanosecond); turns.has(id) {
			t.Error("it rests for ever")
		}
	})
}

// backupOf is how the backup of a volume does each time that somebody asks.
type backupOf func() upload.Status

func (b backupOf) Status() []upload.Status { return []upload.Status{b()} }

// TestBackupThatStandsStillIsNotAwaited: others have their turn. One over a slow line takes as long as it takes.
func TestBackupThatStandsStillIsNotAwaited(t *testing.T) {
	id := block.VolumeID{1}
	for name, c := range map[string]struct {
		s    upload.Status
		want time.Duration
	}{
		"a group cannot be read":   {upload.Status{Behind: 1}, tendStill},
		"the store is away":        {upload.Status{Waiting: 1, Err: block.Errorf(block.Unavailable, "no answer")}, tendStill},
		"a pack takes a long time": {upload.Status{Waiting: 1}, time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := AwaitSaved(t.Context(), clock.Real(), backupOf(func() upload.Status {
				s := c.s
				if s.Volume = id; time.Since(began) < time.Hour {
					s.Since = began
				} else {
					s.Behind = 0
				}
				return s
			}), id, tendStill)
			if took := time.Since(began).Round(time.Second); took != c.want || (err == nil) != (c.want == time.Hour) {
				t.Errorf("%s: it took %v, want %v: %v", name, took, c.want, err)
			}
		})
	}
}
