package upload

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// Packs of blocks with equal checksums have equal trailers.
func TestK21WholeObjectIsCompared(t *testing.T) {
	s := &session{a: &Archive{ctx: t.Context(), cfg: Config{Clock: clock.Real()}}, store: memstore.New(), log: slog.New(slog.DiscardHandler)}
	info := pack.Info{Name: pack.Name{Epoch: 1, Number: 1}}
	stored := make([]byte, compareStep+block.MiB)
	if err := s.store.Put(t.Context(), info.Name.Key(info.Cluster, info.Volume, pack.Log), stored); err != nil {
		t.Fatal(err)
	}
	if err := s.isOurs(info, stored); err != nil {
		t.Errorf("the same object: %v", err)
	}
	for _, at := range []block.ByteCount{0, compareStep + 1} {
		ours := bytes.Clone(stored)
		ours[at]++
		if err := s.isOurs(info, ours); block.KindOf(err) != block.Mismatch {
			t.Errorf("an object that differs at byte %d: %v", at, err)
		}
	}
}
