package sim

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/segmentd/pull"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/wire"
)

// replica is a segment on a node: the daemon's state machine, what is on disk, and the index
// of that.
type replica struct {
	n     *node
	id    block.SegmentID
	group int
	disk  durable
	// dropped: it left its group, and is no more.
	dropped bool

	// lost in a crash:
	core *segment.Core
	index
	catching *puller // the last pull; nil: there was none
	watch    pull.Watch
	bad      []version // damage that was found
}

// bear answers a JOIN of a segment that is not here, which makes it if the
// metadata service says that it belongs here, and that the writer is the newest
// (R24, R28).
func (n *node) bear(m *message) {
	w, life, join := n.w, n.life, *m
	join.records = nil
	w.after(w.meta.trip(n.zone), func() {
		placed, doubtful := w.meta.isPlaced(n, &join.id)
		placed = placed || mutant.On(mutant.BornUnasked)
		w.after(w.upTo(w.faults.Delay), func() {
			switch {
			case n.life != life || n.down || n.failed:
			case !placed:
				n.refuse(&join, &wire.Refuse{Kind: block.NotFound, Message: "no segment of this node"})
			default:
				n.create(&join.id, join.group, doubtful).bare(&join)
			}
		})
	})
}

// create makes a segment, unless it is there already; it may have been lost in a crash
// before it was durable. It is born doubtful if it may have been in what an older folder
// lacks (D3).
func (n *node) create(id *wire.Identity, group int, doubtful bool) *replica {
	r := n.replica(id.Segment)
	if r == nil {
		r = n.newReplica(id.Segment, group)
		n.replicas = append(n.replicas, r)
	}
	if r.core == nil {
		meta := segment.NewMeta(id)
		meta.Doubtful = doubtful
		r.core = segment.New(r.id, meta, id.Epoch, doubtful)
		if doubtful {
			r.reassure()
		}
		n.log.enqueue(op{r: r, promise: id.Epoch, meta: &meta})
	}
	return r
}

func (n *node) newReplica(id block.SegmentID, group int) *replica {
	r := &replica{n: n, id: id, group: group}
	r.index = newIndex(n.w.faults.Blocks, func(e entry) { n.w.oracle.joined(r, e) })
	return r
}

// bare takes JOIN and PING.
func (r *replica) bare(m *message) {
	v := segment.Verdict{Refuse: r.core.Hears(&m.id, m.number)}
	if v.Refuse == nil {
		v = r.core.AdmitBare(&m.id, r.disk.promised)
	}
	if v.Refuse != nil {
		r.n.refuse(m, v.Refuse)
		return
	}
	if m.sort == msgJoin {
		r.core.Joined(m.number)
	}
	due := owed{conn: m.conn, life: m.life, epoch: m.id.Epoch, progress: m.progress}
	if v.Promise == 0 && v.Meta == nil {
		r.answer(&due)
		return
	}
	r.n.log.enqueue(op{r: r, promise: v.Promise, meta: v.Meta, owed: due})
}

// write takes records.
func (r *replica) write(m *message) {
	v := segment.Verdict{Refuse: r.core.Hears(&m.id, m.number)}
	if v.Refuse == nil {
		v = r.core.Admit(&m.id)
	}
	if v.Refuse != nil {
		r.n.refuse(m, v.Refuse)
		return
	}
	if r.n.full == 2 && hasData(m.records) {
		r.n.refuse(m, &wire.Refuse{Kind: block.NoSpace, Message: "the disk is full"})
		return
	}
	if w := r.n.w; w.trace.keep {
		w.note(r.group, "node %d takes %v to %v of gateway %d", r.n.no, m.records[0].LSN, m.records[len(m.records)-1].LSN, m.id.Epoch)
	}
	r.n.log.enqueue(op{r: r, promise: v.Promise, meta: v.Meta, records: r.n.w.takeRecords(m),
		owed: owed{conn: m.conn, life: m.life, epoch: m.id.Epoch, progress: m.progress}})
}

func hasData(es []entry) bool {
	for _, e := range es {
		if e.Value.typ == wire.RecordWrite {
			return true
		}
	}
	return false
}

// answer settles what the progress allows and says where the segment stands.
func (r *replica) answer(o *owed) {
	r.n.writer = max(r.n.writer, o.epoch)
	r.settled(o.epoch, o.progress)
	r.say(o.conn, o.life, o.epoch, o.progress.Stamp)
}

// say sends an ack.
func (r *replica) say(c *conn, life uint32, to block.VolumeEpoch, stamp wire.Stamp) {
	w := r.n.w
	m := w.newMessage(msgAck)
	m.group, m.id.Segment = r.group, r.id
	m.ack, m.refuse = r.core.Answer(to, segment.Log{
		SCL: r.chain.SCL(), Floor: r.chain.Floor(), Head: r.chain.Head(), Unlinked: r.chain.Pending(), Member: r.disk.meta.Member, Full: r.n.full > 0,
	}, stamp, r.pulling())
	if w.trace.keep {
		w.note(r.group, "node %d tells gateway %d: SCL %v, damaged %v, gap %v, fenced %v", r.n.no, c.g.epoch, m.ack.SCL, m.ack.Damaged, m.ack.Gap, m.refuse != nil)
	}
	c.reply(life, m)
}

// settled does what the writer's progress allows.
func (r *replica) settled(epoch block.VolumeEpoch, p wire.Progress) {
	w, scl := r.n.w, r.chain.SCL()
	if f := segment.FloorFor(epoch, p.Floor, scl); f > r.chain.Floor() && !r.hydration.Still() {
		if !r.chain.SetFloor(f, &r.index) {
			w.oracle.fail(r.group, "node %d: floor %v of gateway %d is not on its path: %s", r.n.no, f, epoch, r.chain.Describe())
			return
		}
		w.oracle.settled(r, f)
		if len(r.disk.entries) > 256 || w.oneIn(16) {
			r.checkpoint()
		}
	}
	if r.core.Complete(epoch, p.Committed, scl) {
		r.disk.damaged, r.disk.meta.Doubtful = false, false
		if w.trace.keep {
			w.note(r.group, "node %d: no more damaged at %v", r.n.no, scl)
		}
	}
}

// reassure asks the metadata service for the volume's epoch, which a log that
// may have lost a promise must know before it admits anything.
func (r *replica) reassure() {
	w, life := r.n.w, r.n.life
	w.after(w.meta.trip(r.n.zone), func() {
		current := w.meta.epoch()
		w.after(w.upTo(w.faults.Delay), func() {
			if r.n.life != life || r.core == nil {
				return
			}
			if e := r.core.Reassure(current); e != 0 {
				r.n.log.enqueue(op{r: r, promise: e})
			}
		})
	})
}

// read gives the version of a block at a read-point.
func (r *replica) read(m *message) {
	if refuse := r.core.AdmitRead(&m.id); refuse != nil {
		r.n.refuse(m, refuse)
		return
	}
	w := r.n.w
	err := r.hydration.Readable(m.at)
	if err == nil {
		err = r.chain.Readable(m.at)
	}
	if err != nil {
		if block.KindOf(err) == block.Stale {
			w.oracle.stale(m, r)
		}
		r.n.refuse(m, &wire.Refuse{Kind: block.KindOf(err), Message: "cannot be read here"})
		return
	}
	found := r.version(m.block, m.at)
	if r.finds(m.block, found) {
		if !mutant.On(mutant.RotServed) && !w.faults.Sealed {
			r.n.refuse(m, &wire.Refuse{Kind: block.Corrupt, Message: "damaged here"})
			return
		}
		found = rotten
	}
	a := w.newMessage(msgData)
	a.group, a.id, a.slot, a.gen = m.group, m.id, m.slot, m.gen
	a.found = found
	m.conn.reply(m.life, a)
}
