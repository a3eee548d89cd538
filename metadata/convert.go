package metadata

import (
	"cmp"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// The functions named ToPB and FromPB, and the methods of decoder, convert between this package's
// types and their wire form. Decoding checks only what the type itself requires, such as that an id
// has 16 bytes. Other rules are checked by the code that enforces them. All decoding errors are of
// kind Invalid.

// decoder converts a message from its wire form. It keeps the first error, so that the caller
// checks only once, at the end.
type decoder struct{ err error }

// decode converts p with a method of decoder.
func decode[P, T any](convert func(*decoder, P) T, p P) (T, error) {
	var d decoder
	out := convert(&d, p)
	return out, d.err
}

// decodeAll is like decode, for a list. It returns nil if any element is invalid.
func decodeAll[P, T any](convert func(*decoder, P) T, ps []P) ([]T, error) {
	var d decoder
	if out := sliceutil.Map(ps, func(p P) T { return convert(&d, p) }); d.err == nil {
		return out, nil
	}
	return nil, d.err
}

// check records err, unless there was an earlier error.
func (d *decoder) check(err error) { d.err = cmp.Or(d.err, err) }

// require records an error unless ok is set.
func (d *decoder) require(ok bool, format string, args ...any) {
	if !ok && d.err == nil {
		d.err = block.Errorf(block.Invalid, format, args...)
	}
}

func (d *decoder) id(what string, b []byte) [16]byte {
	id, err := IDFromPB[[16]byte](what, b)
	d.check(err)
	return id
}

func (d *decoder) volumeID(b []byte) block.VolumeID { return d.id("volume", b) }

// IDFromPB decodes an id from 16 raw bytes. An empty slice is the zero id.
func IDFromPB[T ~[16]byte](what string, b []byte) (T, error) {
	var id T
	switch len(b) {
	case 0:
		return id, nil
	case 16:
		return T(b), nil
	}
	return id, block.Errorf(block.Invalid, "%s id has %d bytes instead of 16", what, len(b))
}

// IDToPB returns the 16 bytes of id, or nil for the zero id.
func IDToPB[T ~[16]byte](id T) []byte {
	if id == *new(T) {
		return nil
	}
	b := [16]byte(id)
	return b[:]
}

// timeToPB returns t in Unix nanoseconds, or 0 for the zero time.
func timeToPB(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

func timeFromPB(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
}

func segmentRefToPB(r SegmentRef) *pb.SegmentRef {
	return &pb.SegmentRef{Volume: IDToPB(r.Volume), Pg: uint32(r.PG), Segment: IDToPB(r.Segment)}
}

func (d *decoder) segmentRef(p *pb.SegmentRef) SegmentRef {
	return SegmentRef{Volume: d.volumeID(p.GetVolume()), PG: block.PGIndex(p.GetPg()), Segment: d.id("segment", p.GetSegment())}
}

// SegmentRefsToPB converts segment references to their wire form.
func SegmentRefsToPB(refs []SegmentRef) []*pb.SegmentRef { return sliceutil.Map(refs, segmentRefToPB) }

// SegmentRefsFromPB converts segment references from their wire form. It fails if there are more
// than limit.
func SegmentRefsFromPB(ps []*pb.SegmentRef, limit int) ([]SegmentRef, error) {
	if len(ps) > limit {
		return nil, block.Errorf(block.Invalid, "a message lists %d segments, more than the limit of %d", len(ps), limit)
	}
	return decodeAll((*decoder).segmentRef, ps)
}
