package node

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mkfs"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// markerText is what v0.3.0 wrote.
const markerText = "Sextant's CSI driver found this volume blank, and has not finished formatting it.\n"

// writeBlock writes a block that has text, followed by zeroes.
func writeBlock(d *Device, offset block.ByteCount, text string) error {
	f, err := os.OpenFile(d.Path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(append([]byte(text), make([]byte, block.Size-len(text))...), int64(offset))
	return errors.Join(err, f.Close())
}

func TestU12OnlyABlankDeviceIsFormatted(t *testing.T) {
	const minMarkerEnd, maxMarkerEnd = 8 * block.MiB, 128 * block.MiB
	const size, marker = 512 * block.MiB, maxMarkerEnd - block.Size
	type blocks map[block.ByteCount]string
	ext4Super, xfsUnfinished := string(make([]byte, 1080))+"\x53\xef", "XFSB"+string(make([]byte, 122))+"\x01"
	formatted := errors.New("mkfs ran")
	for name, c := range map[string]struct {
		blocks     blocks
		unreadable block.ByteCount // at the end
		access     access
		blkid      string // a shell script; by default it finds nothing
		want       error
	}{
		"blank":                   {want: formatted},
		"blank and read-only":     {access: access{readOnly: true}, want: block.ReadOnly},
		"unreadable":              {unreadable: size, want: block.Unavailable},
		"last block unreadable":   {unreadable: block.Size, want: block.Unavailable},
		"LUKS":                    {blocks: blocks{0: "LUKS"}, want: block.Mismatch},
		"RAID member":             {blocks: blocks{size - 2*block.Size: "md"}, want: block.Mismatch},
		"superblock destroyed":    {blocks: blocks{block.Size: "groups"}, want: block.Mismatch},
		"only backup superblock":  {blocks: blocks{maxMarkerEnd: "backup"}, want: block.Mismatch},
		"another's mkfs.xfs":      {blocks: blocks{0: xfsUnfinished}, want: block.Mismatch},
		"other type":              {blocks: blocks{0: ext4Super}, access: access{fs: xfs}, want: block.Mismatch},
		"any type":                {blocks: blocks{0: "XFSB"}},
		"mkfs.ext4 interrupted":   {blocks: blocks{block.Size: "groups", marker: markerText}, want: formatted},
		"mkfs.xfs interrupted":    {blocks: blocks{0: xfsUnfinished, marker: markerText}, blkid: "echo xfs", want: formatted},
		"interrupted, then grown": {blocks: blocks{block.Size: "groups", minMarkerEnd - block.Size: markerText}, want: formatted},
		"interrupted, then LUKS":  {blocks: blocks{0: "LUKS", marker: markerText}, want: block.Mismatch},
		"interrupted, then Btrfs": {blocks: blocks{16 * block.Size: "super", marker: markerText}, blkid: "echo btrfs", want: block.Mismatch},
		"blkid fails":             {blocks: blocks{block.Size: "groups", marker: markerText}, blkid: "exit 4", want: block.Unavailable},
		"marker not yet erased":   {blocks: blocks{0: ext4Super, marker: markerText}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("PATH", dir)
			syscall.ForkLock.RLock() // a child that inherited the open file would keep it from running
			err := os.WriteFile(filepath.Join(dir, "blkid"), []byte("#!/bin/sh\n"+cmp.Or(c.blkid, "exit 2")), 0o700)
			syscall.ForkLock.RUnlock()
			testutil.Must(t, err)
			d := &Device{Path: filepath.Join(dir, "device"), Size: size}
			testutil.Must(t, os.WriteFile(d.Path, nil, 0o600))
			testutil.Must(t, os.Truncate(d.Path, int64(size-c.unreadable)))
			for offset, text := range c.blocks {
				testutil.Must(t, writeBlock(d, offset, text))
			}
			s := New("n", nil, discard)
			s.run = func(string, ...string) error { return formatted }
			if _, err := s.ensureFormatted(&volume{name: "v", device: d}, c.access); !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			after, _ := mkfs.Device{Path: d.Path, Size: size}.Inspect()
			if want := c.want == formatted || c.want != nil && c.blocks[marker] != ""; (len(after.Markers) > 0) != want {
				t.Errorf("markers afterwards: %v", after.Markers)
			}
		})
	}
}
