package volume

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/slab"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// laggingGroup returns a group in which five members have acknowledged n records of 256 KiB and the
// sixth has acknowledged none. All records share one buffer.
func laggingGroup(t *testing.T, v *Volume, fake *clock.Fake, n int, buf *slab.Buffer) *scripted {
	t.Helper()
	s := scriptedIn(t, v, fake)
	s.input(pg.Input{Kind: pg.Down, Member: 5})
	for range n {
		var b outbox
		s.issue(&b, v.newWriteOp(&outcome{}, 0), change{typ: wire.RecordWrite, count: block.MaxRecordBlocks, data: buf.Bytes(), buf: buf})
		s.step(&b, pg.Input{Kind: pg.Collect})
		b.run()
		for i := range quorum.Member(5) {
			s.ack(i)
		}
	}
	if m := s.mu.machine; m.Phase() != pg.Open || m.Committed() != m.Tail() {
		t.Fatalf("group is %v, committed %v of %v", m.Phase(), m.Committed(), m.Tail())
	}
	return s
}

// While a daemon is down, every group that is written keeps records for it. All groups together
// keep at most maxRingBytes (R5, B6). Groups with an empty ring are skipped.
func TestB6AllRingsTogetherAreBounded(t *testing.T) {
	t.Parallel()
	fake := clock.NewFake(time.Unix(1000, 0))
	v := scriptedVolume(t, fake, time.Hour)
	buf := slab.Get(int(block.MaxRecordBytes))
	defer buf.Release()
	buf.Bytes()[0] = 1
	const records = 100 // 25 MiB in each
	groups := 2 * int(maxRingBytes/(records*block.MaxRecordBytes))
	all := make([]*scripted, groups)
	for i := range all {
		all[i] = laggingGroup(t, v, fake, records, buf)
	}
	idle := scriptedIn(t, v, fake)
	table := make([]atomic.Pointer[group], groups+1)
	for i := range all {
		table[i].Store(all[i].group)
	}
	table[groups].Store(idle.group)
	v.groups.slots.Store(&table)
	held := func() (sum block.ByteCount) {
		v.groups.each(func(g *group) { sum += g.mu.machine.RingBytes() })
		return sum
	}
	if before := held(); before <= maxRingBytes || v.activeRings.Load() != int64(groups) {
		t.Fatalf("%v in the rings of %d groups before: too little to show anything", before, v.activeRings.Load())
	}
	var b outbox
	idle.mu.Lock() // limitRings would block if it visited this group
	v.limitRings(&b)
	idle.mu.Unlock()
	b.run()
	if after := held(); after > maxRingBytes || after < maxRingBytes/2 {
		t.Errorf("%v in the rings, want up to %v", after, maxRingBytes)
	}
	for _, s := range all { // the sixth member returns, so the rings empty
		s.input(pg.Input{Kind: pg.Up, Member: 5})
		s.ack(5)
	}
	if n := v.activeRings.Load(); n != 0 || held() != 0 {
		t.Errorf("%d groups keep %v", n, held())
	}
}

// The volumes of a gateway share maxPoolRingBytes. One that holds little does not reduce the others' part.
func TestB6RingsOfAllVolumesAreBounded(t *testing.T) {
	t.Parallel()
	fake := clock.NewFake(time.Unix(1000, 0))
	buf := slab.Get(int(block.MaxRecordBytes))
	defer buf.Release()
	buf.Bytes()[0] = 1
	pool := scriptedVolume(t, fake, time.Hour).cfg.Pool
	var all []*scripted
	add := func(volumes, records int) (held block.ByteCount) {
		for range volumes {
			v := scriptedVolume(t, fake, time.Hour)
			v.cfg.Pool = pool
			s, table := laggingGroup(t, v, fake, records, buf), make([]atomic.Pointer[group], 1)
			table[0].Store(s.group)
			v.groups.slots.Store(&table)
			all = append(all, s)
		}
		for range 2 {
			held = 0
			for _, s := range all {
				var b outbox
				s.group.v.limitRings(&b)
				b.run()
				held += s.mu.machine.RingBytes()
			}
		}
		return held
	}
	const records = 240 // 60 MiB
	add(30, 1)
	if held := add(8, records); held < 8*records*block.MaxRecordBytes {
		t.Errorf("the rings hold only %v, although the gateway has room", held)
	}
	if held := add(24, records); held > maxPoolRingBytes || held < maxPoolRingBytes/2 {
		t.Errorf("the rings hold %v, want up to %v", held, maxPoolRingBytes)
	}
}
