package pg

import (
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// TestD1OneRolledBackDiskHidesNothing has members 0 to 3 acknowledge a write. Member 3's disk is
// then rolled back undetected, and members 4 and 5 never had the write. These three answer first.
// The opening must wait for a fourth member, which has the write.
func TestD1OneRolledBackDiskHidesNothing(t *testing.T) {
	w := newHarness(t)
	w.start(3, 4, 5)
	w.ack(old(8), 3, 4, 5)
	w.wait(time.Minute)
	w.wantPhase(Fencing)
	w.up(0)
	w.ack(old(9), 0)
	w.wait(FenceGrace)
	w.wantPhase(Opening)
	if w.m.recoveryPoint != old(9) {
		t.Errorf("the recovery point is %v, acknowledged was %v", w.m.recoveryPoint, old(9))
	}
}

// TestD10SharedEpochKillsTheMachine has a segment report an LSN of our epoch that we have not
// issued. Another gateway is writing under that epoch, so no write may be answered based on what
// the segments have, either before or after the group opens.
func TestD10SharedEpochKillsTheMachine(t *testing.T) {
	w := newHarness(t)
	w.start()
	w.ack(at(3), 2)
	if w.fenced != epoch || w.m.Phase() != Dead {
		t.Errorf("the group is %v, fenced by %d, after the answer to the fence", w.m.Phase(), w.fenced)
	}
	w = newHarness(t)
	w.open()
	r := w.write(1)
	w.collect()
	w.ack(r.LSN, 0, 1, 2)
	w.ack(r.LSN+1, 3)
	if w.fenced != epoch || len(w.done) != 0 {
		t.Errorf("fenced by %d, answered %v", w.fenced, w.done)
	}
	if unanswered, _ := w.m.Abandon(); !slices.Equal(unanswered, []*Record{r}) {
		t.Errorf("unanswered are %v", unanswered)
	}
}

// TestD11ClonedGatewayKillsTheMachine checks that the machine dies when a segment reports that our
// epoch has joined over a newer connection than ours.
func TestD11ClonedGatewayKillsTheMachine(t *testing.T) {
	w := newHarness(t)
	w.open()
	w.write(1)
	w.collect()
	w.refuse(3, wire.Refuse{Kind: block.Fenced, Epoch: epoch})
	if w.fenced != epoch || w.m.Phase() != Dead {
		t.Errorf("the group is %v, fenced by %d", w.m.Phase(), w.fenced)
	}
}

// TestD10OwnRecordsAreNoConflict checks that the machine survives acks for its own records, even
// from a member that rejoins, and acks for records of earlier epochs.
func TestD10OwnRecordsAreNoConflict(t *testing.T) {
	w := newHarness(t)
	w.open()
	r := w.write(1)
	w.collect()
	w.ack(r.LSN, allMembers...)
	w.down(5)
	w.up(5)
	w.ack(r.LSN, 5)
	w.reply(4, wire.Ack{SCL: old(block.MaxSeq), Gap: true})
	if w.fenced != 0 {
		t.Errorf("fenced by %d", w.fenced)
	}
}

// TestD6RolledBackMemberCountsAsDamaged covers a disk that was rolled back too recently for
// the metadata service to notice. The member is reported as WentBack until it reports the damage
// itself.
func TestD6RolledBackMemberCountsAsDamaged(t *testing.T) {
	w := newHarness(t)
	w.open()
	r := w.write(1)
	w.collect()
	w.ack(r.LSN, allMembers...)
	again := func(a wire.Ack) {
		w.down(4)
		w.up(4)
		w.reply(4, a)
	}
	told := func(when string, wentBack, damaged bool) {
		t.Helper()
		if s := w.m.Member(4); s.WentBack != wentBack || s.Damaged != damaged {
			t.Errorf("%s: rolled back %v, damaged %v", when, s.WentBack, s.Damaged)
		}
	}
	again(wire.Ack{SCL: r.LSN})
	told("it has what it had", false, false)
	again(wire.Ack{SCL: r.LSN - 1})
	told("it has less", true, true)
	w.reply(4, wire.Ack{SCL: r.LSN})
	told("it has caught up", true, true)
	again(wire.Ack{SCL: r.LSN})
	told("it has joined again, and does not know", true, true)
	w.down(4)
	told("it is down", false, true)
	w.up(4)
	told("it has not joined again", false, true)
	w.refuse(4, wire.Refuse{Kind: block.Unavailable})
	told("it waits for the metadata service", false, true)
	w.wait(2 * RetryEvery)
	w.reply(4, wire.Ack{SCL: r.LSN - 1, Damaged: true})
	told("it knows", false, true)
	w.reply(4, wire.Ack{SCL: r.LSN})
	told("it is complete", false, false)
}

// TestD6NoFalseRollbacks checks three cases that are not rollbacks: a member that
// reports its damage, a late ack from before the reply to a JOIN, and a segment on the former
// writer's branch whose SCL drops because it copies leaves.
func TestD6NoFalseRollbacks(t *testing.T) {
	w := newHarness(t)
	w.start()
	w.ack(old(9), 0, 1, 2)
	w.down(2)
	w.up(2)
	w.ack(old(7), 2, 3, 4, 5)
	w.wait(FenceGrace)
	w.wantPhase(Opening)
	w.down(5)
	w.up(5)
	w.ack(old(6), 5)
	w.ack(at(1), allMembers...)
	w.wantPhase(Open)
	r := w.write(1)
	w.collect()
	before := w.stamps[1]
	w.ack(r.LSN, allMembers...)
	w.down(0, 1)
	w.up(0, 1)
	w.reply(0, wire.Ack{SCL: at(1), Damaged: true})
	late := wire.Ack{Identity: wire.Identity{Epoch: epoch}, SCL: at(1), Stamp: before}
	w.step(Input{Kind: Acked, Member: 1, Ack: &late})
	w.ack(r.LSN, 1)
	for i := range allMembers {
		if s := w.m.Member(allMembers[i]); s.WentBack {
			t.Errorf("member %d is reported as rolled back: %+v", i, s)
		}
	}
}

// TestD14RecoveryMustReachKnownLSN covers a copy that had a higher SCL when the metadata service
// was lost. The group stays closed until a member with that SCL answers, unless the operator
// accepts less.
func TestD14RecoveryMustReachKnownLSN(t *testing.T) {
	for _, settles := range []bool{false, true} {
		w := newHarness(t)
		w.m.cfg.Reached = old(9)
		w.start(0, 1, 2, 3)
		w.ack(old(8), 0, 1, 2, 3)
		w.wait(time.Minute)
		w.wantPhase(Fencing)
		want := old(9)
		if settles {
			w.m.SettleFor(old(8), 0)
			w.wait(time.Millisecond) // SettleFor takes effect at the next step
			want = old(8)
		} else {
			w.up(4)
			w.ack(want, 4)
		}
		w.wait(FenceGrace)
		w.wantPhase(Opening)
		if w.m.recoveryPoint != want {
			t.Errorf("the recovery point is %v, not %v", w.m.recoveryPoint, want)
		}
	}
}

// TestR30AllRemainingMembersAreFenced covers copies that were declared lost without a joint quorum.
// A former writer could form a write quorum with them and one remaining member, so all remaining
// members must be fenced. That requirement ends once a writer has opened the group.
func TestR30AllRemainingMembersAreFenced(t *testing.T) {
	for _, opened := range []bool{false, true} {
		w := newHarness(t)
		w.m.cfg.GivenUp = epoch - 1
		if opened {
			w.m.cfg.GivenUp = epoch - 2
		}
		w.start(0, 1, 2, 3, 4)
		w.ack(old(8), 0, 1, 2, 3, 4)
		w.wait(time.Minute)
		if !opened {
			w.wantPhase(Fencing)
			w.up(5)
			w.ack(old(7), 5)
		}
		w.wait(FenceGrace)
		w.wantPhase(Opening)
	}
}

// A disk above place-up-to creates no copy. A group that was changing at a metadata recovery must not
// wait for the joining or leaving copy there, but does wait for any that may have data.
func TestD15OpensWithoutMovingCopyThatCannotBeCreated(t *testing.T) {
	for absent := range quorum.Member(len(allMembers) + 1) {
		for _, kind := range []block.Kind{block.NoSpace, block.Unavailable} {
			w := opening(t)
			w.m.cfg.GivenUp = epoch - 1
			all := append(slices.Clone(allMembers), quorum.Member(len(allMembers)))
			w.start(all...)
			w.ack(old(8), slices.Delete(all, int(absent), int(absent)+1)...)
			for range 2 {
				w.refuse(absent, wire.Refuse{Kind: kind})
				w.wait(RetryEvery)
			}
			moves := slices.Contains(allMembers, absent) != slices.Contains(newSix, absent)
			if opens := w.m.Phase() == Opening; opens != (moves && kind == block.NoSpace) {
				t.Errorf("member %d refuses with %v, and the phase is %v", absent, kind, w.m.Phase())
			}
		}
	}
}

// TestS2DamagedMemberOfIdleGroupIsPinged checks that a member that lost part of its log is sent the
// commit point even if the group is idle. That lets it clear its damaged state.
func TestS2DamagedMemberOfIdleGroupIsPinged(t *testing.T) {
	w := newHarness(t)
	w.open()
	w.wait(ActiveFor + 2*RetryEvery) // the group becomes idle
	w.ack(at(1), allMembers...)
	w.reply(5, wire.Ack{SCL: at(1), Damaged: true})
	w.forget()
	if !w.m.NeedsTick() {
		t.Fatal("a group with a damaged member requests no ticks")
	}
	w.wait(2 * RetryEvery)
	if n := len(w.kinds(5)); n == 0 || n > 3 || w.kinds(5)[0] != SendPing || w.sends[0].Progress.Committed != at(1) {
		t.Fatalf("the damaged member was sent %v", w.kinds(5))
	}
	w.reply(5, wire.Ack{SCL: at(1)})
	if w.m.NeedsTick() {
		t.Error("a healthy idle group still requests ticks")
	}
}

// TestS2DamagedMemberIsNoDonor has the only member with the recovery point come back damaged. It
// cannot be a donor, although it has linked EPOCH_OPEN, so the machine reports that it is stuck.
func TestS2DamagedMemberIsNoDonor(t *testing.T) {
	w := newHarness(t)
	w.start(0, 1, 2, 3)
	w.ack(old(3), 0, 1, 3)
	w.ack(old(5), 2)
	w.wait(FenceGrace)
	w.wantPhase(Opening)
	w.down(2)
	w.up(2)
	w.reply(2, wire.Ack{SCL: old(5), Damaged: true})
	w.reply(2, wire.Ack{SCL: at(1), Damaged: true})
	w.wait(StuckAfter - 50*time.Millisecond)
	if w.stuck {
		t.Fatal("gave up early")
	}
	if w.wait(100 * time.Millisecond); !w.stuck {
		t.Fatal("an opening waits forever for a damaged donor")
	}
}
