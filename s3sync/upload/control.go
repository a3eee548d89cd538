package upload

import (
	"context"

	"github.com/sextantdisk/sextant/internal/backup/uplink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume"
)

// Control returns the backup agent's interface to the archive. It is for use within this module.
func (a *Archive) Control() uplink.Control { return control{a} }

type control struct{ a *Archive }

// Open implements uplink.Control.
func (c control) Open(v uplink.Volume) volume.Backup { return c.a.open(v) }

var errNoRecords = block.Errorf(block.Version, "the uploader does not use backup records")

// Repair implements uplink.Control.
func (c control) Repair(context.Context, block.VolumeID, []uplink.Blocks) error { return errNoRecords }

// Reset implements uplink.Control.
func (c control) Reset(context.Context, block.VolumeID) error { return errNoRecords }

// Wait implements uplink.Control.
func (c control) Wait(context.Context, block.VolumeID) (bool, error) { return false, errNoRecords }
