package logstore

import (
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/internal/vfs/vfstest"
	"github.com/sextantdisk/sextant/logstore/format"
)

// logOfFiles returns a disk after a power cut, whose hot log has n files without footers.
func logOfFiles(t *testing.T, n format.FileSeq) vfstest.Disk {
	t.Helper()
	disk := newDisk()
	s := open(t, disk, small())
	for g := create(t, s, 1); s.hot.lastSeq < n; {
		chainOf(t, g, 1)
	}
	return crash(disk)
}

func removeLog(t *testing.T, disk vfs.FS, seq format.FileSeq) {
	t.Helper()
	must(t, disk.Remove("/store/"+format.LogName(seq)))
	must(t, disk.SyncDir("/store"))
}

func wantLostFile(t *testing.T, s *Store, seq format.FileSeq) {
	t.Helper()
	want := []Damage{{Kind: DamageFile, File: format.LogName(seq)}}
	if got := s.Damage(); !slices.Equal(got, want) || !segment(t, s, 1).State().Damaged {
		t.Fatalf("damage %v and state %+v, want %v and a damaged segment", got, segment(t, s, 1).State(), want)
	}
}

func TestNewestFileLossIsNoticed(t *testing.T) {
	for last := format.FileSeq(2); last <= 3; last++ { // one for each slot
		disk := logOfFiles(t, last)
		removeLog(t, disk, last)
		if _, sum := batches(t, disk); sum.Damages != 1 {
			t.Fatalf("an inspection finds %d damages", sum.Damages)
		}
		s := open(t, disk, small())
		wantLostFile(t, s, last)
		// The power fails again before the segment's damage is logged.
		wantLostFile(t, open(t, crash(disk), small()), last)
	}
}

// An older build adds log files without updating the marker, or has never created one.
func TestNewestMarkerIsALowerBound(t *testing.T) {
	for name, change := range map[string]func(vfstest.Disk){
		"missing": func(d vfstest.Disk) { must(t, d.Remove("/store/"+format.NewestName)) },
		"damaged": func(d vfstest.Disk) {
			flipBit(t, d, format.NewestName, 12)
			flipBit(t, d, format.NewestName, format.PageSize+12)
		},
		"outdated": func(d vfstest.Disk) {
			m := newestMarker{exists: true}
			must(t, m.write(&allocator{fs: d, dir: "/store", disk: diskA}, 1))
		},
	} {
		disk := logOfFiles(t, 3)
		change(disk)
		s := open(t, disk, small())
		if len(s.Damage()) > 0 {
			t.Fatalf("a marker that is %s counts as damage: %v", name, s.Damage())
		}
		disk = crash(disk)
		removeLog(t, disk, 3)
		wantLostFile(t, open(t, disk, small()), 3)
	}
}
