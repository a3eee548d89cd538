package logstore

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
	"github.com/sextantdisk/sextant/logstore/format"
)

// colliding returns a copy of r whose blocks have the CRC32C of a page of zeroes. Like ext4's
// superblock, each contains a checksum of itself.
func colliding(r Record) Record {
	r.Payload, r.Sums = slices.Clone(r.Payload), slices.Clone(r.Sums)
	table := crc32.MakeTable(crc32.Castagnoli)
	for i := range r.Sums {
		p := r.Payload[i*block.Size : (i+1)*block.Size]
		binary.LittleEndian.PutUint32(p[block.Size-4:], ^crc32.Update(^uint32(0), table, p[:block.Size-4]))
		r.Sums[i] = block.Checksum(p)
	}
	return r
}

// tearLast replaces the last payload page of a log with p, and erases what follows, as if the write
// of that batch had not reached the page.
func tearLast(t *testing.T, disk vfs.FS, file string, p []byte) {
	t.Helper()
	all, _ := batches(t, disk)
	all = slices.DeleteFunc(all, func(b BatchInfo) bool { return b.File != file || b.Payload == 0 })
	last := all[len(all)-1]
	f, err := disk.OpenFile("/store/"+file, vfs.ReadWrite)
	must(t, err)
	at := vfs.Offset(last.Offset + last.Header + last.Payload - block.Size)
	must(t, f.WritevAt([][]byte{p, make([]byte, 2*block.Size)}, at))
	must(t, f.Close())
}

func TestTornPageWithEqualCRC32C(t *testing.T) {
	for _, blocks := range []int{1, 8} { // long records are checksummed when they are enqueued
		disk := newDisk()
		s := open(t, disk, small())
		s.UpgradeFormat()
		g := create(t, s, 1)
		old, next := colliding(write(lsn(1, 1), 0, 0, 1)), colliding(write(lsn(1, 2), lsn(1, 1), 0, blocks))
		if old.Sums[0] != next.Sums[blocks-1] || bytes.HasSuffix(next.Payload, old.Payload) {
			t.Fatal("the blocks do not collide")
		}
		put(t, g, old)
		put(t, g, next)
		whole, torn := crash(disk), crash(disk)
		if got := segment(t, open(t, whole, small()), 1).SCL(); got != next.LSN {
			t.Fatalf("an intact last batch was dropped: the log ends at %v", got)
		}
		tearLast(t, torn, s.hot.head.file.name, old.Payload)
		s = open(t, torn, small())
		if got := segment(t, s, 1).SCL(); got != old.LSN || len(s.Damage()) > 0 {
			t.Fatalf("the log ends at %v with damage %v, want %v", got, s.Damage(), old.LSN)
		}
	}
}

func TestTornMoveWithEqualCRC32C(t *testing.T) {
	disk := newDisk()
	s := open(t, disk, cleaning())
	s.UpgradeFormat()
	g := create(t, s, 1)
	put(t, g, colliding(write(lsn(1, 1), 0, 0, 1)))
	from := s.hot.head.file
	must(t, s.hot.rollOver(classClient))
	_, err := s.cleaner.clean(from, nil)
	must(t, err)
	disk = crash(disk)
	tearLast(t, disk, s.cleaner.cold.head.file.name, colliding(write(lsn(1, 9), 0, 0, 1)).Payload)
	if got := owner(t, segment(t, open(t, disk, cleaning()), 1), lsn(1, 1), 0); got != lsn(1, 1) {
		t.Fatalf("the block is that of %v", got)
	}
}

func TestUpgradeBeginsOneFileAndSurvivesRestart(t *testing.T) {
	disk := newDisk()
	s := open(t, disk, small())
	g := create(t, s, 1)
	want := func(all ...uint32) {
		t.Helper()
		if got := versions(s); !slices.Equal(got, all) {
			t.Fatalf("files of versions %v, want %v", got, all)
		}
	}
	chainOf(t, g, 2)
	want(3)
	for range 2 {
		s.UpgradeFormat()
		chainOf(t, g, 1)
	}
	want(3, 5)
	must(t, s.Close())
	s = open(t, disk, small())
	chainOf(t, segment(t, s, 1), 15)
	want(3, 5, 5)
	if n := s.files.Load().headerMaps; n != 0 {
		t.Fatalf("files without encrypted blocks have %v of header maps", n)
	}
	put(t, create(t, s, 2), encrypted(write(lsn(1, 1), 0, 1, 1)))
	want(3, 5, 5, 5)
	s = open(t, crash(disk), small())
	wantAllBlocks(t, segment(t, s, 1), 19)
	wantAllBlocks(t, segment(t, s, 2), 1)
}

func TestUpgradeLeavesTheReserveAlone(t *testing.T) {
	cfg := small()
	cfg.Capacity = 16 * cfg.FileSize
	s := open(t, newDisk(), cfg)
	g := create(t, s, 1)
	for s.allocator.room().allows(classClient) {
		chainOf(t, g, 1)
	}
	before := versions(s)
	s.UpgradeFormat()
	chainOf(t, g, 1)
	if got := versions(s); !slices.Equal(got, before) {
		t.Fatalf("files of versions %v, want %v", got, before)
	}
}

// The checksum is part of the format, so it is compared with its definition.
func TestPayloadCheckIsCRCOfCRCs(t *testing.T) {
	var sums []byte
	var got format.PayloadCheck
	for i := range 3 {
		p := stamp(lsn(1, 1), 0, 1+i)
		sums = binary.LittleEndian.AppendUint32(sums, crc32.ChecksumIEEE(p))
		got = got.Add(format.RecordCheck(0).Extend(p))
	}
	if want := crc32.ChecksumIEEE(sums); uint32(got) != want {
		t.Fatalf("got %08x, want %08x", got, want)
	}
}
