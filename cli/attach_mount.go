package cli

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/attach"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mkfs"
)

// formatAndMount creates a file system and mounts it, if --mkfs and --mount ask for that.
func formatAndMount(c *cli.Context, d attach.Device) error {
	device := mkfs.Device{Path: d.Path(), Size: d.Size}
	if fs := c.String("mkfs"); fs != "" {
		if d.ReadOnly() {
			return block.Errorf(block.ReadOnly, "volume %s is attached read-only: omit --mkfs", d.Volume)
		}
		blank, err := d.Blank()
		if err != nil {
			return err
		}
		if err := formatIfEmpty(c, d.Volume, device, mkfs.Type(fs), blank); err != nil {
			return err
		}
	}
	dir := c.String("mount")
	if dir == "" {
		return nil
	}
	if m, mounted, err := attach.MountedOn(dir); err != nil || mounted && m.Of(d) {
		return err
	}
	if blank, err := d.Blank(); err != nil {
		return err
	} else if blank || !d.ReadOnly() && settleFormat(c.Context, device) {
		return block.Errorf(block.Invalid, "volume %s is empty and cannot be mounted: add --mkfs ext4 to create a file system", d.Volume)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return block.Wrap(block.Invalid, err, "--mount %s", dir)
	}
	if err := runProgram(c.Context, "mount", d.Path(), dir); err != nil {
		twin, found, unclear := d.XFSTwin() // only after a failure: it reads devices that may block
		if !found {
			return errors.Join(err, unclear)
		}
		if err := runProgram(c.Context, "mount", "-o", "nouuid", d.Path(), dir); err != nil {
			return err
		}
		notef(c, "this XFS file system has the same UUID as the one on %s, so it was mounted with -o nouuid", twin.Folder)
	}
	notef(c, "volume %s is mounted on %s", d.Volume, dir)
	return nil
}

// formatIfEmpty creates a file system on a device that is blank, or whose formatting was interrupted.
func formatIfEmpty(c *cli.Context, volume string, d mkfs.Device, fs mkfs.Type, blank bool) error {
	var options []string
	if !blank {
		if !settleFormat(c.Context, d) {
			notef(c, "volume %s already contains data; skipping --mkfs", volume)
			return nil
		}
		options = map[mkfs.Type][]string{mkfs.Ext4: {"-F"}, mkfs.XFS: {"-f"}}[fs] // replace an unfinished superblock
	}
	c.App.Metadata[formattedKey] = true
	if isTerminal(c.App.ErrWriter) {
		notef(c, "creating an %s file system of %v on volume %s; this may take a while", fs, humanBytes(d.Size), volume)
	}
	contents, err := d.Create(fs, options, func(program string, args ...string) error { return runProgram(c.Context, program, args...) })
	if err != nil {
		_ = d.Abandon() // err is the more useful error
		return err
	}
	return d.Finish(contents)
}

// settleFormat erases the marker of a format that has finished, and reports whether the device certainly
// holds only an unfinished one (U12).
func settleFormat(ctx context.Context, d mkfs.Device) (interrupted bool) {
	contents, err := d.Inspect()
	return err == nil && d.Finish(contents) == nil && contents.Interrupted && d.ConfirmInterrupted(ctx) == nil
}

// checkMountPoint checks that mounting on dir would not hide another file system. If the volume is
// already attached as d (found is true), an existing mount of d on dir is accepted.
func checkMountPoint(dir string, d attach.Device, found bool) error {
	if dir == "" {
		return nil
	}
	m, mounted, err := attach.MountedOn(dir)
	if err != nil || !mounted || found && m.Of(d) {
		return err
	}
	return block.Errorf(block.Held, "%s is already mounted on %s: choose another directory, or unmount %s first", m.Source, dir, dir)
}

// runProgram runs an external program. Its output is shown only if it fails.
func runProgram(ctx context.Context, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return block.Wrap(block.Unavailable, err, "%s %s: %s", name, strings.Join(args, " "), strings.TrimSpace(string(out)))
	}
	return nil
}
