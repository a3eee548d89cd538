package state_test

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// withReplacedCopy returns the disks of a volume with three copies, just after c2 has replaced c1. The
// newest descriptor still shows the change in progress.
func withReplacedCopy(t *testing.T) *disks {
	d := withGroupOfThree(t)
	d.ok(begin(about(1, 1, 0, 1), 3, 9, "c2"))
	d.write()
	d.ok(hydrated(about(1, 1, 0, 2)))
	d.ok(finish(about(1, 1, 0, 2)))
	return d
}

func (d *disks) recoveredGroup() (metadata.Volume, metadata.PGConfig) {
	d.t.Helper()
	s, _, err := d.recover(nil, d.listings())
	if err != nil {
		d.t.Fatal(err)
	}
	d.s = s
	return s.Volumes()[0], d.group()
}

// recoveryPoint has the next gateway open a group, of which the copies in heard answer. It returns the
// LSN after which the log continues, if the gateway has chosen one.
func recoveryPoint(t *testing.T, v metadata.Volume, p metadata.PGConfig, heard quorum.Votes, scl func(quorum.Member) block.LSN) (point block.LSN, ok bool) {
	decided := quorum.Decided{Epoch: p.Membership}
	for _, s := range p.Segments {
		decided.Segments, decided.Hydrated = append(decided.Segments, s.ID), append(decided.Hydrated, s.Hydrated)
	}
	for _, set := range p.Sets {
		of := v.Quorum.Of(len(set))
		decided.Sets = append(decided.Sets, quorum.DecidedSet{At: set, Write: of.Write, Read: of.Read})
	}
	q, err := new(quorum.Config).Adopt(decided)
	if err != nil {
		t.Fatal(err)
	}
	epoch := v.Epoch + 1
	m := pg.New(pg.Config{Epoch: epoch, Quorum: q, Reached: p.Reached, GivenUp: p.GivenUp, Hold: time.Minute,
		Next: func() block.LSN { return block.MakeLSN(epoch, 1) }})
	step := func(now pg.Time, in pg.Input) (stamp wire.Stamp) {
		for _, s := range m.Step(now, in).Sends {
			if stamp = s.Progress.Stamp; len(s.Records) > 0 {
				point, ok = s.Records[0].Prev, true
			}
		}
		return stamp
	}
	step(time.Hour, pg.Input{Kind: pg.Start})
	for i := range quorum.Member(len(p.Segments)) {
		if number := quorum.Member(slices.Index(q.Segments, p.Segments[i].ID)); heard.Has(i) && number >= 0 {
			ack := wire.Ack{SCL: scl(i)}
			ack.Epoch, ack.Stamp = epoch, step(time.Hour, pg.Input{Kind: pg.Up, Member: number})
			step(time.Hour, pg.Input{Kind: pg.Acked, Member: number, Ack: &ack})
		}
	}
	step(time.Hour+pg.FenceGrace, pg.Input{Kind: pg.Tick})
	step(time.Hour+pg.FenceGrace, pg.Input{Kind: pg.Collect})
	return point, ok
}

// TestD15RecoveredChangeLosesNoWrite has a former gateway commit a write after the daemons have listed
// their segments. The next gateway must find it, whichever copies have it and whichever answer. The
// former gateway may have an epoch that no listing showed.
func TestD15RecoveredChangeLosesNoWrite(t *testing.T) {
	v, p := withReplacedCopy(t).recoveredGroup()
	const all, left = quorum.Votes(0b1111), 2
	for former := block.VolumeEpoch(1); former <= 2; former++ {
		before, acked := block.MakeLSN(former, 1), block.MakeLSN(former, 2)
		for has := range all {
			if has.Has(left) || bits.OnesCount32(uint32(has)) < v.Quorum.Write {
				continue
			}
			for heard := range all + 1 {
				point, ok := recoveryPoint(t, v, p, heard, func(m quorum.Member) block.LSN {
					if has.Has(m) {
						return acked
					}
					return before
				})
				trial := fmt.Sprintf("write %v is on copies %04b, and %04b answer", acked, has, heard)
				if ok && point != acked {
					t.Errorf("%s: the log continues from %v", trial, point)
				}
				if !ok && heard == all {
					t.Errorf("%s: the group does not open", trial)
				}
			}
		}
	}
}

// Whichever copy never answers again, forced recovery lets the group open without it.
func TestD15RecoveredChangeContinuesWithoutALostCopy(t *testing.T) {
	for lost := range 4 {
		d := withReplacedCopy(t)
		v, p := d.recoveredGroup()
		last := block.MakeLSN(1, 2)
		stands := make([]metadata.CopyStand, len(p.Segments))
		for i := range stands {
			stands[i] = metadata.CopyStand{Presence: metadata.CopyPresent, SCL: last}
		}
		stands[lost] = metadata.CopyStand{}
		if _, err := metadata.PlanTrust(&p, v.Quorum, stands, metadata.Level); block.KindOf(err) != block.Unavailable {
			t.Errorf("copy %d is down, but not declared lost: %v", lost, err)
		}
		stands[lost].Presence = metadata.CopyLost
		plan, err := metadata.PlanTrust(&p, v.Quorum, stands, metadata.Level)
		if err != nil {
			t.Fatalf("copy %d is lost: %v", lost, err)
		}
		d.next = 2000
		after := d.ok(d.regroup(plan.Lost, plan.Voters)).PG
		var heard quorum.Votes
		for i, s := range after.Segments {
			if s.Node != p.Segments[lost].Node {
				heard = heard.Add(quorum.Member(i))
			}
		}
		if point, ok := recoveryPoint(t, v, after, heard, func(quorum.Member) block.LSN { return last }); !ok || point != last {
			t.Errorf("without copy %d, the group continues from %v, %v", lost, point, ok)
		}
	}
}

// A group that was not changing opens on a quorum, unless a copy has seen a change that no descriptor
// has. A second recovery keeps the requirement.
func TestD15OnlyChangingGroupsFenceEveryCopy(t *testing.T) {
	if _, p := withDisks(t).recoveredGroup(); p.GivenUp != 0 {
		t.Error("a group that never changed must fence every copy")
	}
	d := withDisks(t)
	d.ok(done(1, 1))
	d.ok(reduce(about(1, 1, 0, 1), "c"))
	d.write()
	for _, recovery := range []string{"first", "second"} {
		if _, p := d.recoveredGroup(); p.GivenUp == 0 {
			t.Errorf("after the %s recovery, a group whose change was lost opens on a quorum", recovery)
		}
		clear(d.copies)
		d.write()
	}
}
