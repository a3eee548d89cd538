package leader

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// inTrash creates a volume with one group on all six daemons, and moves it to the trash. It checks
// that the volume can be undeleted for the duration want.
func inTrash(t *testing.T, c *metadata.Client, name string, want time.Duration) metadata.Volume {
	t.Helper()
	v := create(t, c, name, 10*block.MiB)
	if _, err := c.EnsurePG(within(t), v.ID, open(t, c, name, "g1").Volume.Epoch, 0); err != nil {
		t.Fatal(err)
	}
	if stays, err := c.TrashVolume(within(t), name, true); err != nil || stays != want {
		t.Fatalf("%s stays for %v, %v", name, stays, err)
	}
	return v
}

// TestH24ExpiresByCommittedTime checks that the trash expires by committed time, and not by the wall
// clock.
func TestH24ExpiresByCommittedTime(t *testing.T) {
	virtual(t, func(t *testing.T) {
		clk, n, c := startOnFakeClock(t)
		sixDaemons(t, c)
		setAll(t, c, metadata.SettingText{Name: "keep-deleted", Value: "1h"})
		v := inTrash(t, c, "v", time.Hour)
		clk.Advance(365 * 24 * time.Hour)
		n.EmptyTrash(t.Context())
		if _, err := c.DeletedVolume(within(t), "v"); err != nil {
			t.Fatalf("a year of this leader's clock has deleted it: %v", err)
		}
		for range 60/2 + 1 {
			if err := proposed(t, n, &pb.Command{Body: &pb.Command_Tick{Tick: &pb.Tick{Seconds: 120}}}); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, "it has expired", func() bool {
			_, err := c.DeletedVolume(within(t), v.ID.String())
			return errors.Is(err, block.NotFound)
		})
	})
}

// TestH24WorkerOpensVolumeInTrash checks that a repair worker can open a volume in the trash, and
// a gateway cannot.
func TestH24WorkerOpensVolumeInTrash(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		sixDaemons(t, c)
		v := inTrash(t, c, "v", 7*24*time.Hour)
		if err := c.CloseVolume(within(t), metadata.CloseRequest{Volume: v.ID, Epoch: 1}); !errors.Is(err, block.NotFound) {
			t.Errorf("its gateway closes it: %v", err)
		}
		for worker := range map[bool]bool{false: true, true: true} {
			o, err := c.OpenVolume(within(t), metadata.OpenRequest{Volume: v.ID.String(), Gateway: "k", Keeper: worker, Unattended: true})
			if worker != (err == nil) || worker && o.Volume.Epoch != 2 {
				t.Errorf("repair worker %v: %+v, %v", worker, o, err)
			}
		}
	})
}

// TestH24FullDisksPurgeTrash checks that the volume that was deleted first is purged when no new group
// can be placed, and the next one only if that was not enough. A caller that needs a new group
// waits for the space.
func TestH24FullDisksPurgeTrash(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		daemons := sixDaemons(t, c)
		first, second := inTrash(t, c, "v", 7*24*time.Hour), inTrash(t, c, "v", 7*24*time.Hour)
		if got, err := c.DeletedVolume(within(t), "v"); err != nil || got.ID != second.ID {
			t.Fatalf("of two with that name %v is meant, %v", got.ID, err)
		}
		var dropped []metadata.SegmentRef
		used := make(map[*daemon]block.ByteCount)
		for _, d := range daemons {
			used[d] = block.TiB / 100 * 76
		}
		beat := func() {
			for _, d := range daemons {
				r := d.Beat(func(h *metadata.Heartbeat) {
					h.Used, h.Live, h.AllUses = used[d], used[d], true
					h.Uses = []metadata.VolumeUse{{Volume: first.ID, Copies: 1, Bytes: block.TiB / 4}, {Volume: second.ID, Copies: 1, Bytes: block.TiB / 4}}
				})
				if len(r.Drop) > 0 {
					dropped, used[d] = append(dropped, r.Drop...), block.TiB/2
					d.Beat(func(h *metadata.Heartbeat) { h.Used, h.Dropped = used[d], r.Drop })
				}
			}
		}
		beat()
		s := spec("w", block.MiB)
		s.AllowUnplaceable = false
		made := make(chan error, 1)
		go func() {
			_, err := c.CreateVolume(within(t), s)
			made <- err
		}()
		eventually(t, "all daemons have dropped the first one", func() bool {
			beat()
			return len(dropped) == len(six)
		})
		if err := <-made; err != nil {
			t.Errorf("where disks get room a volume is refused: %v", err)
		}
		for _, ref := range dropped {
			if ref.Volume != first.ID {
				t.Errorf("%v was dropped, not %v", ref.Volume, first.ID)
			}
		}
		if _, err := c.UndeleteVolume(within(t), "v", ""); err != nil {
			t.Errorf("the second one: %v", err)
		}
	})
}

// TestD8RenameUpdatesDescriptors checks that segment descriptors get new volume names, also for
// detached volumes. A forced recovery reads the names from them.
func TestD8RenameUpdatesDescriptors(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n, c := startSingle(t, nil)
		v, w := create(t, c, "v", block.MiB), create(t, c, "w", block.MiB)
		d := newDaemon(t, c, "a1")
		reported := func(what string, want ...block.VolumeID) {
			t.Helper()
			got := d.Beat(nil).Grown
			for _, id := range want {
				if !slices.Contains(got, id) {
					t.Errorf("%s: a segment daemon is told to renew descriptors of %v, not of %v", what, got, id)
				}
			}
			if len(got) != len(want) {
				t.Errorf("%s: it gets %v", what, got)
			}
			clear(n.mem.notices.mu.changed)
		}
		reported("nothing has changed")
		if _, err := c.RenameVolume(within(t), "v", w.ID.String()); block.KindOf(err) != block.Invalid {
			t.Errorf("a rename to a name in the form of an ID: %v", err)
		}
		if _, err := c.UndeleteVolume(within(t), w.ID.String(), w.ID.String()); block.KindOf(err) != block.Invalid {
			t.Errorf("an undelete under a name in the form of an ID: %v", err)
		}
		if _, err := c.RenameVolume(within(t), "v", "x"); err != nil {
			t.Fatal(err)
		}
		reported("renamed", v.ID)
		if _, err := c.ReplaceVolume(within(t), "w", "x", "former"); err != nil {
			t.Fatal(err)
		}
		reported("two at once", v.ID, w.ID)
		if _, err := c.TrashVolume(within(t), "x", false); err != nil {
			t.Fatal(err)
		}
		reported("deleted")
		if _, err := c.UndeleteVolume(within(t), w.ID.String(), "y"); err != nil {
			t.Fatal(err)
		}
		reported("back under another name", w.ID)
	})
}

// TestH24PurgeSparesAnUndeletedVolume checks a volume that is undeleted after the leader has chosen to purge it.
func TestH24PurgeSparesAnUndeletedVolume(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, n, c := startOnFakeClock(t)
		sixDaemons(t, c)
		inTrash(t, c, "v", 7*24*time.Hour)
		chosen, err := n.DeletedVolume("v")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.UndeleteVolume(within(t), "v", ""); err != nil {
			t.Fatal(err)
		}
		if err := n.purge(t.Context(), chosen, "new groups need the space"); !errors.Is(err, block.Stale) {
			t.Errorf("purging it: %v", err)
		}
		if _, err := c.Volume(within(t), "v"); err != nil {
			t.Errorf("the volume was undeleted, and now: %v", err)
		}
	})
}
