package node

import (
	"cmp"
	"context"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/csi"
	"github.com/sextantdisk/sextant/internal/mkfs"
)

// mkfsOptions reserve no space for root, which pods rarely are. XFS needs -f to replace its own
// unfinished superblock.
var mkfsOptions = map[fileSystem][]string{
	ext4: {"-q", "-F", "-b", "4096", "-m", "0"},
	xfs:  {"-q", "-f"},
}

// ensureFormatted returns the type of a volume's file system, which it creates if the volume is blank.
func (s *Server) ensureFormatted(v *volume, a access) (fileSystem, error) {
	d := mkfs.Device{Path: v.device.Path, Size: v.device.Size}
	c, err := d.Inspect()
	if err != nil {
		return "", block.Wrap(block.Unavailable, err, "volume %s cannot be read, so it was neither formatted nor mounted", v.name)
	}
	if c.Interrupted && !c.Blank {
		if err := d.ConfirmInterrupted(context.Background()); err != nil { // no timeout, as in runProgram
			return "", block.Wrap(block.KindOf(err), err, "volume %s has data but no ext4 or XFS file system, so it was not formatted", v.name)
		}
	}
	switch {
	case c.FS != "" && a.fs != "" && c.FS != a.fs:
		return "", block.Errorf(block.Mismatch, "volume %s has an %s file system, but %s was requested: use a StorageClass with fstype %[2]s", v.name, c.FS, a.fs)
	case c.FS != "":
	case !c.Blank && !c.Interrupted:
		return "", block.Errorf(block.Mismatch, "volume %s has data but no ext4 or XFS file system, so it was not formatted: "+
			"restore or repair it, or use it with volumeMode Block", v.name)
	case a.readOnly:
		return "", block.Errorf(block.ReadOnly, "volume %s is blank, and cannot be formatted because it was requested read-only", v.name)
	default:
		if c, err = s.format(v, cmp.Or(a.fs, ext4)); err != nil {
			return "", err
		}
	}
	if !a.readOnly {
		if err := d.Finish(c); err != nil {
			return "", err
		}
	}
	return c.FS, nil
}

// format creates a file system on a blank volume, and returns the new contents.
func (s *Server) format(v *volume, fs fileSystem) (mkfs.Contents, error) {
	d := mkfs.Device{Path: v.device.Path, Size: v.device.Size}
	if least := csi.MinSize(string(fs)); d.Size < least {
		return mkfs.Contents{}, block.Errorf(block.Mismatch, "volume %s has %v, but %s needs at least %v: request more storage", v.name, d.Size, fs, least)
	}
	s.log.Info("formatting a blank volume", "volume", v.name, "type", fs)
	c, err := d.Create(fs, mkfsOptions[fs], s.run)
	if err == nil && c.FS != fs {
		err = block.Errorf(block.Unavailable, "mkfs.%s left no file system on volume %s", fs, v.name)
	}
	return c, err
}
