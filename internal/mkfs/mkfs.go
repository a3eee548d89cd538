// Package mkfs creates a file system on a blank device, for the CSI driver and for sextant attach.
//
// An interrupted mkfs leaves a device that is neither blank nor mountable, and that looks like a file
// system with a destroyed superblock. To tell the two apart, Create writes a marker to a blank
// device before mkfs, and Finish erases it before the first mount (U12). The marker is on the
// volume because the next attempt may be on another node.
//
// mkfs wipes both ends of a device, so the marker is the block that ends at 128 MiB, which a new
// ext4 or XFS leaves free. Smaller devices use a smaller power of two. Should mkfs overwrite the
// marker and then be interrupted, the device is refused like any other with unknown data.
package mkfs

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/blank"
	"github.com/sextantdisk/sextant/internal/block"
)

// markerText is stored, so it must never change.
const markerText = "Sextant's CSI driver found this volume blank, and has not finished formatting it.\n"

// Type is a type of file system, as the kernel names it.
type Type string

// The types that Create supports.
const (
	Ext4 Type = "ext4"
	XFS  Type = "xfs"
)

// noDiscard turns off the discard that would erase the marker.
var noDiscard = map[Type][]string{Ext4: {"-E", "nodiscard"}, XFS: {"-K"}}

// Device is a block device.
type Device struct {
	Path string
	Size block.ByteCount
}

// Create marks a device that is blank or has passed ConfirmInterrupted, has run start mkfs with the given
// options, and returns the new contents. A device under 9 MiB gets no marker.
func (d Device) Create(fs Type, options []string, run func(program string, args ...string) error) (Contents, error) {
	if offsets := markerOffsets(d.Size); len(offsets) > 0 {
		if err := d.writeBlock(slices.Max(offsets), markerText); err != nil {
			return Contents{}, err
		}
	}
	if err := run("mkfs."+string(fs), slices.Concat(options, noDiscard[fs], []string{d.Path})...); err != nil {
		return Contents{}, err
	}
	return d.Inspect()
}

// Finish erases the markers, if c has a complete file system.
func (d Device) Finish(c Contents) error {
	if c.FS == "" {
		return nil
	}
	return d.erase(c.Markers)
}

// Abandon erases the marker after a failed Create, if the device is otherwise blank. A marker that
// stayed could make data that is written later look like an interrupted format.
func (d Device) Abandon() error {
	c, err := d.Inspect()
	if err != nil || !c.Blank {
		return err
	}
	return d.erase(c.Markers)
}

func (d Device) erase(markers []block.ByteCount) error {
	for _, offset := range markers {
		if err := d.writeBlock(offset, ""); err != nil {
			return err
		}
	}
	return nil
}

// markerOffsets returns where a device can have a marker, given that it may have grown since.
func markerOffsets(size block.ByteCount) (all []block.ByteCount) {
	for _, end := range blank.Probes(size) {
		all = append(all, end-block.Size)
	}
	return all
}

// Contents is what a device holds.
type Contents struct {
	FS          Type              // a completely created file system, or empty
	Blank       bool              // apart from markers
	Interrupted bool              // a marker, and no finished superblock; see ConfirmInterrupted
	Markers     []block.ByteCount // offsets
}

// Inspect classifies a device. It fails if any read does.
func (d Device) Inspect() (c Contents, err error) {
	f, err := os.Open(d.Path)
	if err != nil {
		return c, err
	}
	defer f.Close()
	// Judge the volume, and not what the page cache has of it.
	if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		return c, err
	}
	zero, err := blank.Check(unmarked{f}, d.Size)
	read := func(offset block.ByteCount) []byte {
		p := make([]byte, block.Size)
		if err == nil {
			_, err = f.ReadAt(p, int64(offset))
		}
		return p
	}
	head := read(0)
	for _, offset := range markerOffsets(d.Size) {
		if bytes.Equal(read(offset), padBlock(markerText)) {
			c.Markers = append(c.Markers, offset)
		}
	}
	if err != nil {
		return Contents{}, err
	}
	var unfinished bool
	c.FS, unfinished = parseSuperblock(head)
	c.Blank, c.Interrupted = zero, unfinished && len(c.Markers) > 0
	return c, nil
}

// ConfirmInterrupted checks that blkid finds no other signature on a device that looks Interrupted. It
// may since have been used for Btrfs, RAID or ZFS, which can leave the first block zero and the marker
// in place. Error kinds: Mismatch, Unavailable.
func (d Device) ConfirmInterrupted(ctx context.Context) error {
	const nothingFound = 2
	blkid := exec.CommandContext(ctx, "blkid", "-p", "-o", "value", "-s", "TYPE", d.Path)
	out, err := blkid.CombinedOutput()
	switch found := Type(bytes.TrimSpace(out)); {
	case err == nil && found == XFS, blkid.ProcessState.ExitCode() == nothingFound && found == "":
		return nil
	case err == nil:
		return block.Errorf(block.Mismatch, "blkid finds data of type %q", found)
	default:
		return block.Wrap(block.Unavailable, err, "blkid failed with the output %q", found)
	}
}

// unmarked reads a marker as zeroes. Each probe of blank.Check begins where a marker can be.
type unmarked struct{ device io.ReaderAt }

func (u unmarked) ReadAt(p []byte, offset int64) (int, error) {
	n, err := u.device.ReadAt(p, offset)
	if bytes.HasPrefix(p[:n], padBlock(markerText)) {
		clear(p[:block.Size])
	}
	return n, err
}

// parseSuperblock returns the file system that starts with a block. If there is none, it reports
// whether the block is as mkfs leaves it until its last step: zero, or for XFS, marked in progress.
func parseSuperblock(p []byte) (fs Type, unfinished bool) {
	const xfsInProgress, ext4Magic = 126, 1080 // the offsets of sb_inprogress and s_magic
	switch isXFS := bytes.HasPrefix(p, []byte("XFSB")); {
	case isXFS && p[xfsInProgress] != 0:
		return "", true
	case isXFS:
		return XFS, false
	case bytes.HasPrefix(p[ext4Magic:], []byte{0x53, 0xef}):
		return Ext4, false
	}
	return "", block.AllZero(p)
}

// padBlock returns a block that has text, followed by zeroes.
func padBlock(text string) []byte {
	p := make([]byte, block.Size)
	copy(p, text)
	return p
}

// writeBlock durably writes one padded block.
func (d Device) writeBlock(offset block.ByteCount, text string) error {
	f, err := os.OpenFile(d.Path, os.O_WRONLY|os.O_SYNC, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(padBlock(text), int64(offset))
	return errors.Join(err, f.Close())
}
