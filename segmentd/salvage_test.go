package segmentd

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/vfs/faultfs"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/wire"
)

// nodeRegistry adds the state of node "absent" to a registry. All other nodes are up.
type nodeRegistry struct {
	*registry
	absent NodeState
}

func (r *nodeRegistry) NodeState(_ context.Context, node block.NodeID) (s NodeState, _ error) {
	if node == absentPeer.Node {
		r.set(func() { s = r.absent })
	}
	return s, nil
}

var absentPeer = wireclient.Peer{Segment: block.SegmentID{99}, Node: "absent"}

// salvageRecords are three versions of the group. Block 6 is the one that rots.
var salvageRecords = []wire.Record{
	opening(lsn(1, 1), 0),
	record(lsn(1, 2), lsn(1, 1), 5, slices.Concat(data('a', 1), data('b', 1), data('c', 1))),
	record(lsn(1, 3), lsn(1, 2), 9, data('d', 1)),
	record(lsn(1, 4), lsn(1, 3), 6, data('e', 1)),
}

// holder is a copy with the first n of salvageRecords, of which at most three are settled.
type holder struct {
	*copyOf
	nodes *nodeRegistry
}

func newHolder(t *testing.T, id byte, n int, c clock.Clock) holder {
	t.Helper()
	d := prepare(t, memfs.New(0))
	nodes := &nodeRegistry{registry: d.reg}
	d.cfg.Registry = nodes
	if c != nil {
		d.cfg.Clock, d.cfg.Store.Clock = c, c
	}
	d.start().Store().UpgradeFormat()
	h := holder{joined(t, d, id), nodes}
	for _, r := range salvageRecords[:n] {
		m := wire.Write{Identity: h.ident(), Records: []wire.Record{r}}
		m.Progress.Floor = min(r.LSN, lsn(1, 3))
		m.Progress.Committed = m.Progress.Floor
		h.send(append(m.Append(nil, wire.TypeWrite, 3), r.Payload...))
		h.ack()
	}
	return h
}

func (h holder) knows(absent NodeState, peers ...wireclient.Peer) {
	h.reg.set(func() { h.reg.peers, h.nodes.absent = peers, absent })
}

// take asks for blocks 5 to 7.
func (h holder) take(damaged wire.OnDamage) *caller {
	h.send((&wire.Take{Identity: h.ident(), Block: 5, Count: 3, Damaged: damaged}).Append(nil, 1))
	return h.caller
}

// sends checks what the reply to a take has for block 6.
func (c *caller) sends(want wire.RunKind) {
	c.t.Helper()
	h, meta := c.next()
	var m wire.Leaf
	if h.Type != wire.TypeLeaf || m.Decode(meta, h.Type, h.PayloadLen) != nil || c.r.Payload(make([]byte, h.PayloadLen)) != nil {
		c.t.Fatalf("got %v (%s), want LEAF", h.Type, refusalText(h, meta))
	}
	runs, sums := []wire.Run{{Count: 3, Kind: wire.RunData}}, salvageRecords[1].Sums
	if want == wire.RunLost {
		runs = []wire.Run{{Count: 1, Kind: wire.RunData}, {Count: 1, Kind: want}, {Count: 1, Kind: wire.RunData}}
		sums = []block.Sum{sums[0], sums[2]}
	}
	if !slices.Equal(m.Runs, runs) || !slices.Equal(m.Sums, sums) {
		c.t.Fatalf("runs %v with checksums %x, want %v with %x", m.Runs, m.Sums, runs, sums)
	}
}

// rottenDonor returns a copy whose settled version of block 6 is rotten. The background repair
// ignores that, because an uncommitted write has replaced it.
func rottenDonor(t *testing.T) holder {
	h := newHolder(t, 10, 4, nil)
	h.rot(data('b', 1))
	return h
}

func TestS5AbsentCopiesMustBeLost(t *testing.T) {
	t.Parallel()
	donor := rottenDonor(t)
	for _, s := range []NodeState{{}, {Down: true}, {DiskFailed: true}, {Lost: true}} {
		donor.knows(s, absentPeer)
		donor.take(wire.SalvageDamaged).refused(block.Unavailable)
	}
	donor.take(wire.SkipDamaged).sends(wire.RunLost)
	for _, s := range []NodeState{{Lost: true, Down: true}, {Lost: true, DiskFailed: true}} {
		donor.knows(s, absentPeer)
		donor.take(wire.RefuseDamaged).refused(block.Corrupt)
		donor.take(wire.SalvageDamaged).sends(wire.RunLost)
	}
}

// The lagging copy may be the receiver, or the one that a move is about to delete.
func TestS5DonorRepairsFromALaggingCopy(t *testing.T) {
	t.Parallel()
	donor, lagging := rottenDonor(t), newHolder(t, 4, 2, nil)
	if h, _ := lagging.segments.find(lagging.id); h.log.BeginHydration() != nil {
		t.Fatal("cannot begin to hydrate")
	}
	donor.knows(NodeState{Lost: true, Down: true}, append(peersOf(donor.copyOf, lagging.copyOf), absentPeer)...)
	donor.take(wire.SalvageDamaged).sends(wire.RunData)
}

func TestS5ReadErrorsMustLast(t *testing.T) {
	t.Parallel()
	for _, passes := range []bool{true, false} {
		donor, other := rottenDonor(t), newHolder(t, 4, 2, nil)
		donor.knows(NodeState{}, peersOf(donor.copyOf, other.copyOf)...)
		heal := other.faults.Add(faultfs.Rule{Ops: faultfs.Read, Pattern: "log-*", Err: syscall.EIO})
		donor.take(wire.SalvageDamaged).refused(block.Corrupt)
		want := wire.RunLost
		if passes {
			heal()
			want = wire.RunData
		}
		donor.salvager.mu.Lock()
		for id, e := range donor.salvager.mu.errors { // advancing the clock would also time out flushes
			donor.salvager.mu.errors[id] = readErrors{e.first.Add(-readErrorsLast), e.last}
		}
		donor.salvager.mu.Unlock()
		donor.take(wire.SalvageDamaged).sends(want)
	}
}

// Rebuilding a leaf from a large log takes longer than readErrorsLast, so it must not start that timer.
func TestS5DonorWaitsForAPeersIndex(t *testing.T) {
	t.Parallel()
	d, _, _, evicted := pagedDaemon(t, salvageRecords[1])
	evicted()
	heal := d.faults.Add(faultfs.Rule{Ops: faultfs.Read, Err: syscall.EIO})
	donor := rottenDonor(t)
	donor.knows(NodeState{}, peersOf(donor.copyOf, &copyOf{daemon: d, id: ident(1).Segment})...)
	donor.take(wire.SalvageDamaged).refused(block.Unavailable)
	heal()
	donor.take(wire.SalvageDamaged).sends(wire.RunData)
}

func TestS5CatchUpLosesOnlyTheRottenBlock(t *testing.T) {
	t.Parallel()
	donor, late := newHolder(t, 10, 3, clock.Real()), newHolder(t, 4, 1, clock.Real())
	donor.rot(data('b', 1))
	peers, top := append(peersOf(donor.copyOf, late.copyOf), absentPeer), lsn(1, 3)
	donor.knows(NodeState{Down: true}, peers...)
	if a := late.pulledFrom(top, donor.copyOf); a.SCL == top {
		t.Fatal("caught up without a block that the absent copy may have")
	}
	donor.knows(NodeState{Down: true, Lost: true}, peers...)
	eventually(t, "the catch-up", func() bool { return late.pulledFrom(top, donor.copyOf).SCL == top })
	h, _ := late.segments.find(late.id)
	for b, fill := range map[block.Index]byte{5: 'a', 6: 0, 7: 'c', 9: 'd'} {
		res := logstore.ReadResult{Buf: make([]byte, block.Size)}
		err := h.log.ReadAt(top, b, 1, &res)
		if fill == 0 && block.KindOf(err) != block.Corrupt || fill != 0 && (err != nil || res.Buf[0] != data(fill, 1)[0]) {
			t.Errorf("block %d begins with %q: %v", b, res.Buf[0], err)
		}
	}
	if r := late.Report(); r.Unmended != 1 {
		t.Errorf("%d blocks are reported as damaged", r.Unmended)
	}
	// A copy that stores the block as lost does not delay the next one.
	donor.caller = donor.dial()
	donor.take(wire.SalvageDamaged).sends(wire.RunLost)
}

// A hydrating copy refuses a TAKE. It may be the receiver, whose block the lost run would overwrite.
func TestS5DonorRefillsFromAHydratingCopy(t *testing.T) {
	t.Parallel()
	for records, want := range map[int]wire.RunKind{2: wire.RunLost, 3: wire.RunData, 4: wire.RunData} {
		donor, other := unindexedDonor(t), newHolder(t, 4, records, nil)
		if h, _ := other.segments.find(other.id); h.log.BeginHydration() != nil {
			t.Fatal("cannot begin to hydrate")
		}
		donor.knows(NodeState{}, peersOf(donor.copyOf, other.copyOf)...)
		donor.take(wire.SalvageDamaged).sends(want) // with two records, it lacks a change to the leaf
	}
}

// unindexedDonor returns a copy as of the third of salvageRecords, which has no index entry for block 6.
func unindexedDonor(t *testing.T) holder {
	t.Helper()
	donor, r, cut := newHolder(t, 10, 1, nil), salvageRecords[1], lsn(1, 3)
	runs := []logstore.CopyRun{
		{Count: 5, Kind: logstore.RunHole},
		{Block: 5, Count: 1, Kind: logstore.RunData, Sums: r.Sums[:1], Payload: data('a', 1)},
		{Block: 6, Count: 1, Kind: logstore.RunLost},
		{Block: 7, Count: 1, Kind: logstore.RunData, Sums: r.Sums[2:], Payload: data('c', 1)},
		{Block: 8, Count: logstore.LeafBlocks - 8, Kind: logstore.RunHole},
	}
	for i := range runs {
		runs[i].Cut, runs[i].MaxLSN = cut, cut
	}
	h, _ := donor.segments.find(donor.id)
	if err := errors.Join(h.log.BeginHydration(), h.log.EnqueueCopy(runs).Wait(), h.log.Hydrate(cut)); err != nil {
		t.Fatal(err)
	}
	return donor
}
