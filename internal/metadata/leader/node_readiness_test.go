package leader

import (
	"slices"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/metadata"
)

func TestU21CaughtUpNeedsEvidence(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newMissingCase(t)
		d := m.daemons[0]
		own := slices.IndexFunc(m.pgs[1].Segments, func(s metadata.Segment) bool { return s.Node == d.Reg.Node })
		ref := metadata.SegmentRef{Volume: m.v.ID, PG: 1, Segment: m.pgs[1].Segments[own].ID}
		for _, tc := range []struct {
			copies, comparing     int
			alsoMissing           int // other nodes that report their copy of group 1 as missing
			state, failed, behind string
		}{
			{copies: 2},
			{copies: 2, state: "bad-blocks"},
			{copies: 2, comparing: 1, behind: "comparing 1 copy"},
			{copies: 2, failed: "I/O error", behind: "disk has failed"},
			{copies: 1, behind: "not reported all its copies of volume v"},
			{copies: 1, state: metadata.ReportMissing, behind: "volume v, group 1"},
			{copies: 2, state: metadata.ReportCatchingUp, behind: "volume v, group 1"},
			{copies: 2, state: metadata.ReportHydrating, behind: "volume v, group 1"},
			{copies: 2, state: metadata.ReportDoubted, behind: "volume v, group 1"},
			{copies: 2, state: metadata.ReportDamaged, behind: "volume v, group 1"},
			{copies: 1, state: metadata.ReportMissing, alsoMissing: 1, behind: "volume v, group 1"},
			{copies: 1, state: metadata.ReportMissing, alsoMissing: 5},
		} {
			for _, other := range m.daemons[1:][:tc.alsoMissing] {
				m.report(other, 1, 1)
			}
			reply := d.Beat(func(h *metadata.Heartbeat) {
				h.CheckCaughtUp, h.Comparing, h.Health.Failed = true, tc.comparing, tc.failed
				h.AllUses, h.Uses = true, []metadata.VolumeUse{{Volume: m.v.ID, Copies: tc.copies}}
				if tc.state != "" {
					h.Segments = []metadata.SegmentReport{{SegmentRef: ref, State: tc.state}}
				}
			})
			if reply.CaughtUp != (tc.behind == "") || !strings.Contains(reply.Behind, tc.behind) {
				t.Errorf("%+v: caught up: %v, reason: %q", tc, reply.CaughtUp, reply.Behind)
			}
		}
	})
}
