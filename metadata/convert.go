package metadata

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// The functions named ToPB and FromPB convert between this package's types and their wire form. A
// FromPB function checks only what the type itself requires, such as that an id has 16 bytes or an
// enum has a known value. Other rules are checked by the code that enforces them. All FromPB errors
// are of kind Invalid.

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

func segmentRefFromPB(p *pb.SegmentRef) (r SegmentRef, err error) {
	if r.Volume, err = IDFromPB[block.VolumeID]("volume", p.GetVolume()); err != nil {
		return r, err
	}
	r.PG = block.PGIndex(p.GetPg())
	r.Segment, err = IDFromPB[block.SegmentID]("segment", p.GetSegment())
	return r, err
}

// SegmentRefsToPB converts segment references to their wire form.
func SegmentRefsToPB(refs []SegmentRef) []*pb.SegmentRef { return sliceutil.Map(refs, segmentRefToPB) }

// SegmentRefsFromPB converts segment references from their wire form. It fails if there are more
// than limit.
func SegmentRefsFromPB(ps []*pb.SegmentRef, limit int) ([]SegmentRef, error) {
	if len(ps) > limit {
		return nil, block.Errorf(block.Invalid, "a message lists %d segments, more than the limit of %d", len(ps), limit)
	}
	return mapErr(ps, segmentRefFromPB)
}

func mapErr[A, B any](in []A, f func(A) (B, error)) ([]B, error) {
	if len(in) == 0 {
		return nil, nil
	}
	out := make([]B, len(in))
	for i, a := range in {
		b, err := f(a)
		if err != nil {
			return nil, err
		}
		out[i] = b
	}
	return out, nil
}
