package volume

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
)

// A reset of a lazy volume needs the origin's blocks for groups that are not placed.
func TestK39TapReadsUnplacedGroupsFromTheOrigin(t *testing.T) {
	t.Parallel()
	p := newPast(rand.New(rand.NewPCG(39, 39)), 1)
	s := newSystem(t)
	s.madeFrom(p)
	s.from = unfilled{p}
	tap := Tap{v: s.open().v}
	got := make([]byte, block.MaxRecordBytes)
	if at, err := tap.Read(0, 0, got); err != nil || at != 0 || !bytes.Equal(got, p.image[:len(got)]) {
		t.Errorf("the read differs from the origin, at %v: %v", at, err)
	}
	// Without an origin the error must not look like damage, which a reset would store.
	tap = Tap{v: newSystem(t).open().v}
	if _, err := tap.Read(0, 0, got); !errors.Is(err, block.Unavailable) {
		t.Errorf("without an origin: %v", err)
	}
}

// unfilled is an origin that can be read, but from which nothing is filled.
type unfilled struct{ *past }

func (unfilled) Data(context.Context, block.PGIndex, block.Index, block.Count) ([]Stretch, error) {
	return nil, block.Unavailable
}

// oldestRefused is a metadata service that refuses every OldestMoment request.
type oldestRefused struct{ *meta }

func (oldestRefused) OldestMoment(context.Context, block.VolumeID, block.VolumeEpoch, block.VolumeEpoch) error {
	return block.Stale
}

// A clone's first restore point has epoch 0, which the metadata service takes for another request.
func TestE8OldestPointOfACloneIsNotReported(t *testing.T) {
	tap := Tap{v: &Volume{}}
	tap.v.cfg.Metadata = oldestRefused{}
	if err := tap.Oldest(t.Context(), 0); err != nil {
		t.Errorf("epoch 0: %v", err)
	}
	if err := tap.Oldest(t.Context(), 1); err == nil {
		t.Error("epoch 1 is not reported")
	}
}

// Backup sessions follow each other on one tap, and each may end while it sleeps.
func TestK6WakeDoesNotWaitForASleeperThatLeft(t *testing.T) {
	d := newDoze()
	done := make(chan struct{})
	close(done)
	for range 100 { // hangs if wake blocks
		d.sleep(done, func() bool { return false })
		d.wake()
	}
}
