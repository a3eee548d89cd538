package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/backuptest"
	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/backup/store"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/volume/holder"
)

func TestK81KeyObjectsFollowTheSource(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		ctx, from, to := t.Context(), memstore.New(), memstore.New()
		oldHolder, secret := backuptest.NewHolder(t)
		nextHolder, nextSecret := backuptest.NewHolder(t)
		key, first, err := store.NewKey(ctx, []holder.Holder{oldHolder})
		testutil.Must(t, err)
		both, err := first.Add(ctx, key, nextHolder)
		testutil.Must(t, err)
		replaced, err := both.Remove("1")
		testutil.Must(t, err)
		c := s.copier()
		c.cfg.Keys = &StoreKey{ID: key.ID(), From: from, To: to, Secrets: func() ([]holder.Holder, error) { return []holder.Holder{secret}, nil }}
		pass := func(source, want store.WrappedKey, problems ...catalog.ProblemKind) {
			t.Helper()
			remove(t, from, "")
			testutil.Must(t, source.Publish(ctx, from))
			s.Sleep(time.Second)
			c.Pass(ctx)
			got, err := store.ReadKeys(ctx, to, key.ID())
			if lag, _ := c.Lag(); err != nil || len(got) != 1 || !got[0].Keys.Equal(want.Keys) || (lag > 0) != (len(problems) > 0) {
				t.Errorf("the copy has %d revisions and a lag of %v, want revision %d: %v", len(got), lag, want.Keys.Revision, err)
			}
			s.expect(problems...)
		}

		testutil.Must(t, replaced.Publish(ctx, from))
		if c.Pass(ctx); len(contents(t, s.to, "")) > 0 {
			t.Error("data was copied without a key")
		}
		pass(first, first)
		pass(replaced, first, catalog.StaleKeys)
		secret = nextSecret
		pass(replaced, replaced)
		pass(both, replaced)
		remove(t, to, "")
		s.Sleep(recheckInterval)
		pass(both, replaced)

		remove(t, to, "")
		remove(t, s.to, "/copy/marker")
		if err := New(c.cfg).Pass(ctx).Err(); !errors.Is(err, ErrInUse) || len(contents(t, to, "")) > 0 {
			t.Errorf("a refused copy has written key objects: %v", err)
		}
	})
}
