package journal

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/sextantdisk/sextant/internal/backup/compactor"
	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

const groupBlocks = 256 // 1 MiB

// record is a record in the log of a model group.
type record struct {
	lsn, prev block.LSN
	change    Change
}

// log models a group: its records, and how far back the gateway's memory and the segments' logs
// reach.
type log struct {
	records      []record
	opened       bool
	ring, fetch  int // index of the oldest record in memory, and in the logs
	state        [groupBlocks]byte
	below        [groupBlocks]byte // the origin's contents
	own          [groupBlocks]bool // blocks that the volume has itself
	leaves       []block.Index     // still to be read while the group is reread
	reading      bool
	cutOfReading block.LSN
}

func (l *log) end() block.LSN {
	if len(l.records) == 0 {
		return 0
	}
	return l.records[len(l.records)-1].lsn
}

// world models a volume, its successive gateways, and the store.
type world struct {
	t      *rapid.T
	store  view.Volume
	groups []*log
	epoch  block.VolumeEpoch
	seq    block.Seq
	j      *Journal
	now    time.Duration
	states map[pack.MomentNumber][][groupBlocks]byte
	build  *pack.Builder
	times  map[pack.MomentNumber]time.Duration
	mayGo  map[pack.MomentNumber]bool // points that had expired at some compaction
	merges int
	named  map[pack.MomentNumber]bool
	// forgotten is the time of the last compaction. Older restore points can no longer be given a
	// name.
	forgotten time.Time
	origin    *pack.Origin // set while the volume still needs it
}

func (w *world) n(what string, least, most int) int {
	return rapid.IntRange(least, most).Draw(w.t, what)
}

func fill(b byte, at block.Index) []byte {
	return bytes.Repeat([]byte{b, byte(at)}, block.Size/2)
}

func dataChange(b byte, first block.Index, n block.Count) Change {
	c := Change{Block: first, Count: n, Kind: pack.Zero}
	if b == 0 {
		return c
	}
	c.Kind = pack.Data
	for i := range block.Index(n) {
		p := fill(b, first+i)
		c.Data, c.Sums = append(c.Data, p...), append(c.Sums, block.Checksum(p))
	}
	return c
}

func (w *world) write(l *log) {
	if !l.opened {
		return
	}
	w.seq++
	first := block.Index(w.n("block", 0, groupBlocks-1))
	n := min(block.Count(w.n("count", 1, 64)), groupBlocks-block.Count(first))
	b := rapid.Byte().Draw(w.t, "fill")
	if w.origin != nil {
		w.record(l, written(b, first, n))
	} else {
		w.record(l, dataChange(b, first, n))
	}
	for i := range block.Index(n) {
		l.state[first+i], l.own[first+i] = b, true
	}
}

func (w *world) record(l *log, c Change) {
	l.records = append(l.records, record{block.MakeLSN(w.epoch, w.seq), l.end(), c})
}

// written returns a change for a volume that still has an origin, where zeroes are written as data
// too (K16).
func written(b byte, first block.Index, n block.Count) Change {
	c := dataChange(b|1, first, n)
	for i := range block.Index(n) {
		p := fill(b, first+i)
		copy(c.Data[i*block.Size:], p)
		c.Sums[i] = block.Checksum(p)
	}
	return c
}

// madeFrom gives the volume an origin, from which it starts.
func (w *world) madeFrom() {
	w.origin = &pack.Origin{Cluster: w.store.Cluster, Volume: block.VolumeID{2}, Moment: 1}
	info := pack.Info{Cluster: w.origin.Cluster, Volume: w.origin.Volume, Name: pack.Name{Epoch: 1, Number: 1, Writer: 1}, GroupSize: block.MiB,
		Moments: []pack.Moment{{Number: 1, Time: time.Unix(0, 0), Size: block.ByteCount(len(w.groups)) * block.MiB}}}
	w.build.Begin(1)
	for g, l := range w.groups {
		first, n := block.Index(w.n("block", 0, 200)), block.Count(w.n("count", 1, 56))
		c := dataChange(byte(w.n("fill", 1, 255)), first, n)
		for i := range block.Index(n) {
			l.below[first+i], l.state[first+i] = c.Data[0], c.Data[0]
		}
		if err := w.build.Add(block.PGIndex(g), 0, 1, []pack.Version{c.part(first, first+block.Index(n), 1)}); err != nil {
			w.t.Fatal(err)
		}
	}
	object, err := w.build.End(info)
	if err == nil {
		err = w.store.Store.Put(w.t.Context(), info.Name.Key(info.Cluster, info.Volume, pack.Log), object)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// fillFromOrigin copies the blocks that the volume lacks from its origin, if all groups are open.
func (w *world) fillFromOrigin() {
	if w.origin == nil || slices.ContainsFunc(w.groups, func(l *log) bool { return !l.opened }) {
		return
	}
	for _, l := range w.groups {
		for b := range block.Index(groupBlocks) {
			if l.below[b] != 0 && !l.own[b] {
				w.seq++
				w.record(l, written(l.below[b], b, 1))
			}
		}
	}
	w.origin = nil
	w.j.Below(nil, "")
}

// takeover starts a new epoch with a new journal, which resumes from the store.
func (w *world) takeover() {
	w.epoch, w.seq = w.epoch+1, 0
	w.resume()
	for _, l := range w.groups {
		l.opened = false
	}
}

// again resumes the backup in the same epoch, after a pause during which no records were kept for
// it.
func (w *world) again() {
	w.resume()
	for i, l := range w.groups {
		if l.opened {
			w.j.Opened(block.PGIndex(i), l.end())
			l.ring = len(l.records)
		}
	}
}

func (w *world) resume() {
	cfg := Config{Cluster: w.store.Cluster, Volume: w.store.ID, GroupSize: block.MiB, Epoch: w.epoch, Writer: pack.Writer(w.epoch)}
	end, err := view.FindEnd(w.t.Context(), w.store)
	if err != nil {
		w.t.Fatal(err)
	}
	cfg.Follows, cfg.Positions, cfg.Moment, cfg.Time = end.Name, end.Positions, end.Moment, end.Time
	w.j = New(cfg)
	w.j.Below(w.origin, "")
	for i, l := range w.groups {
		l.reading = false
		if len(l.records) > 0 {
			w.j.Placed(block.PGIndex(i))
		}
	}
}

func (w *world) open(i int) {
	l := w.groups[i]
	if l.opened {
		return
	}
	l.opened = true
	w.j.Opened(block.PGIndex(i), l.end())
	w.seq++
	l.records = append(l.records, record{lsn: block.MakeLSN(w.epoch, w.seq), prev: l.end()}) // EPOCH_OPEN
	l.ring = len(l.records) - 1
}

// feed gives the journal some or all of what it lacks of a group.
func (w *world) feed(i int) {
	g, l := block.PGIndex(i), w.groups[i]
	if !l.opened {
		return
	}
	state, at := w.j.State(g)
	if l.reading {
		w.read(g, l)
		return
	}
	if state == Ahead {
		w.t.Fatalf("group %d: the store has more than there ever was", i)
	}
	from, found := slices.BinarySearchFunc(l.records, at, func(r record, at block.LSN) int { return int(int64(r.prev) - int64(at)) })
	if !found && from < len(l.records) {
		w.t.Fatalf("group %d: nothing follows %v", i, at)
	}
	switch {
	case from >= l.ring:
		w.j.Caught(g)
		w.take(g, l, from, len(l.records))
	case state == Linked:
		w.j.Lost(g)
	case from >= l.fetch:
		w.take(g, l, from, min(len(l.records), from+w.n("page", 1, 5)))
	default: // read all leaves changed since the position
		l.reading, l.cutOfReading = true, l.end()
		l.leaves = nil
		for at := block.Index(0); at < groupBlocks; at += 64 {
			if slices.ContainsFunc(l.records[from:], func(r record) bool {
				return r.change.Count > 0 && r.change.Block < at+64 && r.change.Block+block.Index(r.change.Count) > at
			}) {
				l.leaves = append(l.leaves, at)
			}
		}
	}
}

func (w *world) take(g block.PGIndex, l *log, from, to int) {
	if from == to {
		return
	}
	var changes []Change
	for _, r := range l.records[from:to] {
		if r.change.Count > 0 {
			changes = append(changes, r.change)
		}
	}
	if err := w.j.Take(g, l.records[from].prev, l.records[to-1].lsn, changes); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) read(g block.PGIndex, l *log) {
	if len(l.leaves) == 0 {
		w.j.Skip(g, l.cutOfReading)
		l.reading = false
		return
	}
	at := l.leaves[0]
	l.leaves = l.leaves[1:]
	var changes []Change
	for i := range block.Index(64) {
		changes = append(changes, dataChange(l.state[at+i], at+i, 1))
	}
	w.j.Read(g, l.end(), changes)
}

func (w *world) takePoint() {
	w.now += time.Second
	m := w.j.Moment(w.now, time.Unix(0, 0).Add(w.now), block.MakeLSN(w.epoch, w.seq), block.ByteCount(len(w.groups))*block.MiB)
	if m.Lacks == "" {
		var all [][groupBlocks]byte
		for _, l := range w.groups {
			all = append(all, l.state)
		}
		w.states[m.Number], w.times[m.Number] = all, w.now
	}
}

// put stores the next pack. If lost is set, the gateway crashes before the pack is stored.
func (w *world) put(sent time.Duration, lost bool) {
	i, parts := w.j.Pack(sent)
	for k := range i.Moments {
		if lost || i.Moments[k].Lacks != "" {
			delete(w.states, i.Moments[k].Number)
		}
	}
	if lost {
		return
	}
	w.build.Begin(i.Moments[0].Number)
	for _, p := range parts {
		if err := w.build.Add(p.Group, 0, p.UpTo, p.Versions); err != nil {
			w.t.Fatal(err)
		}
	}
	object, err := w.build.End(i)
	if err != nil {
		w.t.Fatal(err)
	}
	if err := w.store.Store.Put(w.t.Context(), i.Name.Key(i.Cluster, i.Volume, pack.Log), object); err != nil {
		w.t.Fatal(err)
	}
}

// merge compacts some packs or runs, and drops some old restore points.
func (w *world) merge() {
	if w.n("day", 0, 4) == 0 { // objects pending deletion become due
		w.now += 25 * time.Hour
	}
	all := time.Duration(w.n("kept", 0, 20)) * time.Second
	w.merges++
	c := compactor.New(compactor.Config{
		Volume: w.store, Epoch: w.epoch, Writer: pack.Writer(1000 + w.merges), Policy: func() retention.Policy { return retention.Policy{All: all} },
		Clock: fixedClock{clock.Real(), time.Unix(0, 0).Add(w.now)}, Confirm: func() error { return nil }, Stays: 24 * time.Hour, Every: 12 * time.Hour,
		Named: func(_ context.Context, before time.Time) ([]pack.MomentNumber, error) {
			if before.After(w.forgotten) {
				w.forgotten = before
			}
			return slices.Collect(maps.Keys(w.named)), nil
		},
		Looked: func(ctx context.Context, _ pack.Moment, whole bool) error {
			if !whole || w.origin != nil {
				return nil
			}
			return w.store.Store.Delete(ctx, pack.Name{Epoch: 1, Number: 1, Writer: 1}.Key(w.store.Cluster, block.VolumeID{2}, pack.Log))
		},
		Next: func(runs []pack.Merged, log []block.ByteCount) retention.Plan {
			if len(log) > 1 && (len(runs) < 2 || rapid.Bool().Draw(w.t, "log")) {
				return retention.Plan{Log: w.n("packs", 1, len(log)-1)}
			}
			if len(runs) == 0 {
				return retention.Plan{}
			}
			first := w.n("first", 0, len(runs)-1)
			return retention.Plan{First: first, Runs: w.n("runs", 1, len(runs)-first)}
		},
	})
	for m := range w.states {
		w.mayGo[m] = w.mayGo[m] || w.now-w.times[m] > all
	}
	if _, err := c.Step(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
}

// name makes a snapshot of a restore point, which retains it.
func (w *world) name() {
	all := slices.Sorted(maps.Keys(w.states))
	if len(all) == 0 {
		return
	}
	m := all[w.n("moment", 0, len(all)-1)]
	if !time.Unix(0, 0).Add(w.times[m]).Before(w.forgotten) {
		w.named[m] = true
	}
}

// fixedClock is a clock that stands still.
type fixedClock struct {
	clock.Clock
	now time.Time
}

func (s fixedClock) Now() time.Time { return s.now }

// TestK1RestorePoints checks that each complete restore point reads as the volume did at that time,
// despite gateway crashes and however far behind the backup was.
func TestK1RestorePoints(t *testing.T) {
	seeds.Check(t, func(t *rapid.T) {
		w := &world{t: t, store: view.Volume{Store: memstore.New(), Cluster: block.ClusterID{1}, ID: block.VolumeID{1}},
			states: map[pack.MomentNumber][][groupBlocks]byte{}, build: pack.NewBuilder(), mayGo: map[pack.MomentNumber]bool{},
			named: map[pack.MomentNumber]bool{}, times: map[pack.MomentNumber]time.Duration{}}
		for range w.n("groups", 1, 3) {
			w.groups = append(w.groups, new(log))
		}
		if rapid.Bool().Draw(t, "made from another") {
			w.madeFrom()
		}
		w.takeover()
		for range w.n("steps", 1, 120) {
			i := w.n("group", 0, len(w.groups)-1)
			l := w.groups[i]
			switch w.n("what", 0, 17) {
			case 17:
				w.fillFromOrigin()
			case 0, 1, 2, 3:
				w.write(l)
			case 4, 5:
				w.open(i)
			case 6, 7:
				w.feed(i)
			case 8: // the gateway drops records from memory
				l.ring = w.n("ring", l.ring, len(l.records))
			case 9: // a segment's log is cleaned
				l.fetch = w.n("fetch", l.fetch, l.ring)
			case 10, 11: // take all records, then a restore point
				for i := range w.groups {
					w.feed(i)
				}
				w.takePoint()
				if w.n("pack", 0, 2) == 0 {
					w.put(w.now+1, false)
				}
			case 12:
				if len(w.j.draft.points) > 0 {
					w.put(0, true)
				}
				w.takeover()
			case 15:
				if len(w.j.draft.points) > 0 {
					w.put(0, true)
				}
				w.again()
			case 16:
				w.name()
			case 13, 14:
				w.merge()
			}
		}
		if len(w.j.draft.points) > 0 {
			w.put(w.now+1, false)
		}
		h, err := view.Read(t.Context(), w.store)
		if err != nil {
			return // nothing was stored
		}
		var got []pack.MomentNumber
		for _, m := range h.Moments() {
			got = append(got, m.Number)
			v, err := h.View(m)
			if err != nil {
				t.Fatal(err)
			}
			w.compare(v, w.states[m.Number])
		}
		for _, m := range slices.Sorted(maps.Keys(w.states)) {
			if (!w.mayGo[m] || w.named[m]) && !slices.Contains(got, m) {
				t.Fatalf("restore point %d is gone: there are %v", m, got)
			}
		}
	})
}

func (w *world) compare(v *view.View, want [][groupBlocks]byte) {
	if want == nil {
		w.t.Fatalf("restore point %d is complete, but should not be", v.Moment.Number)
	}
	for i := range want {
		got := [groupBlocks]byte{}
		err := v.Group(block.PGIndex(i), func(first block.Index, p []byte) error {
			for k := range block.Index(len(p) / block.Size) {
				got[first+k] = p[int(k)*block.Size]
			}
			return nil
		})
		if err != nil || got != want[i] {
			w.t.Fatalf("restore point %d, group %d: %v\n got %v\nwant %v", v.Moment.Number, i, err, got, want[i])
		}
	}
}

// TestMerge checks that the last change of each block wins.
func TestMerge(t *testing.T) {
	seeds.Check(t, func(t *rapid.T) {
		var changes []Change
		want := map[block.Index]byte{}
		for i := range rapid.IntRange(0, 12).Draw(t, "changes") {
			first, n := block.Index(rapid.IntRange(0, 40).Draw(t, "first")), block.Count(rapid.IntRange(1, 20).Draw(t, "count"))
			b := byte(i+1) * byte(rapid.IntRange(0, 1).Draw(t, "data"))
			changes = append(changes, dataChange(b, first, n))
			for k := range block.Index(n) {
				want[first+k] = b
			}
		}
		next := block.Index(0)
		for _, v := range merge(changes, 7) {
			if v.Block < next || v.Moment != 7 {
				t.Fatalf("%+v begins before %d", v.Run, next)
			}
			for k := range block.Index(v.Count) {
				got := byte(0)
				if v.Kind == pack.Data {
					got = v.Data[int(k)*block.Size]
				}
				if b, ok := want[v.Block+k]; !ok || b != got {
					t.Fatalf("block %d is of change %d, want %d", v.Block+k, got, b)
				}
				delete(want, v.Block+k)
			}
			next = v.Block + block.Index(v.Count)
		}
		if len(want) > 0 {
			t.Fatalf("blocks are missing: %v", want)
		}
	})
}

// TestK2Confirmed checks that a restore point is complete only if the metadata service has
// confirmed the gateway's epoch in reply to a request sent after the point.
func TestK2Confirmed(t *testing.T) {
	j := New(Config{GroupSize: block.MiB, Epoch: 1})
	j.Opened(0, 0)
	for i := range 3 {
		j.Moment(time.Duration(i+1)*time.Second, time.Unix(int64(i), 0), 5, block.MiB)
	}
	if j.Confirmed(3*time.Second) || !j.Confirmed(3*time.Second+1) {
		t.Error("the last restore point was confirmed by what was sent before it, or not by what was sent after it")
	}
	info, _ := j.Pack(2 * time.Second)
	if m := info.Moments; m[0].Lacks != "" || m[1].Lacks == "" || m[2].Lacks == "" {
		t.Errorf("restore points %+v", m)
	}
}

// TestK7Links checks that records are accepted only if they follow the records taken before.
func TestK7Links(t *testing.T) {
	j := New(Config{GroupSize: block.MiB, Epoch: 1})
	j.Opened(0, 0)
	if err := j.Take(0, 0, 5, nil); err != nil {
		t.Fatal(err)
	}
	if err := j.Take(0, 6, 7, nil); !errors.Is(err, block.Behind) {
		t.Errorf("records that do not link: %v", err)
	}
	if _, at := j.State(0); at != 5 {
		t.Errorf("the group is at %v", at)
	}
}

// TestK5TimesRise checks that the times of restore points increase, whatever the clock does.
func TestK5TimesRise(t *testing.T) {
	j := New(Config{GroupSize: block.MiB, Epoch: 2, Moment: 9, Time: time.Unix(100, 0)})
	last := time.Unix(100, 0)
	for _, wall := range []int64{50, 101, 101, 99, 102} {
		m := j.Moment(0, time.Unix(wall, 0), 5, block.MiB)
		if !m.Time.After(last) {
			t.Errorf("a restore point at %v follows one at %v", m.Time, last)
		}
		if !m.Taken().Equal(time.Unix(wall, 0)) {
			t.Errorf("the clock read %d, and the restore point says %v", wall, m.Taken())
		}
		last = m.Time
	}
	// Two times with monotonic readings are compared by those readings, ignoring wall clock steps.
	now := time.Now()
	if m := j.Moment(0, now, 5, block.MiB); m.Time != now.Round(0) {
		t.Errorf("the restore point keeps a monotonic reading: %v", m.Time)
	}
}

// TestK4RestorePointIsDueWhenGroupsHaveCaughtUp takes the last writes of a burst while a group is behind.
// Once the group has caught up, a complete restore point is due even without further writes.
func TestK4RestorePointIsDueWhenGroupsHaveCaughtUp(t *testing.T) {
	j := New(Config{GroupSize: block.MiB, Epoch: 1, Writer: 1})
	j.Opened(0, block.MakeLSN(1, 3))
	take := func(after, upTo block.LSN) {
		t.Helper()
		if err := j.Take(0, after, upTo, []Change{dataChange(1, 0, 1)}); err != nil {
			t.Fatal(err)
		}
	}
	take(0, block.MakeLSN(1, 2))
	moment := func() pack.Moment { return j.Moment(1, time.Unix(1, 0), block.MakeLSN(1, 3), block.MiB) }
	if m := moment(); m.Lacks == "" || !j.Quiet() {
		t.Fatalf("a group is behind, and the restore point is complete: %+v, quiet %v", m, j.Quiet())
	}
	j.Caught(0)
	if j.Quiet() {
		t.Fatal("nothing is due, and the last writes are in no complete restore point")
	}
	if m := moment(); m.Lacks != "" || !j.Quiet() {
		t.Errorf("%+v, quiet %v", m, j.Quiet())
	}
}
