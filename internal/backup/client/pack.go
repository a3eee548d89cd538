package client

import (
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

// The records have their own types for packs and points, so that the metadata service does not
// depend on the pack format. These functions translate.

// PackOf translates a pack's name for a record.
func PackOf(n pack.Name) record.Pack {
	return record.Pack{Epoch: n.Epoch, Number: record.PackNumber(n.Number), Writer: record.Writer(n.Writer)}
}

// NameOf is the inverse of PackOf.
func NameOf(p record.Pack) pack.Name {
	return pack.Name{Epoch: p.Epoch, Number: pack.Number(p.Number), Writer: pack.Writer(p.Writer)}
}

// PointOf returns the reference to a restore point.
func PointOf(m pack.Moment) record.Point {
	return record.Point{Number: m.Number, Time: m.Time.Round(0).UTC(), LSN: m.LSN}
}
