package sim

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/segmentd/pull"
	"github.com/sextantdisk/sextant/segmentd/segment"
	"github.com/sextantdisk/sextant/wire"
)

// replica is a segment on a node: the daemon's state machine, the data on disk, and its index.
type replica struct {
	n     *node
	id    block.SegmentID
	group int
	disk  diskState
	// dropped is set once the segment has left its group and been deleted.
	dropped bool

	// In-memory state, which a crash loses:
	core *segment.Core
	index
	puller       *puller // the latest pull, or nil
	watch        pull.Watch
	knownCorrupt []version // corrupt versions that were detected
}

// handleFirstJoin handles a JOIN for a segment that does not exist on this node. It creates the
// segment if the metadata service confirms that it belongs here and that the writer has the current
// epoch (R24, R28).
func (n *node) handleFirstJoin(m *message) {
	cl, generation, join := n.cl, n.generation, *m
	join.records = nil
	cl.after(cl.meta.latency(n.zone), func() {
		placed, stale := cl.meta.isPlaced(n, &join.id)
		placed = placed || mutant.On(mutant.CreateSegmentUnchecked)
		cl.after(cl.upTo(cl.faults.Delay), func() {
			switch {
			case n.generation != generation || n.down || n.failed:
			case !placed:
				n.refuse(&join, &wire.Refuse{Kind: block.NotFound, Message: "the segment is not placed on this node"})
			default:
				n.create(&join.id, join.group, stale).handleJoinOrPing(&join)
			}
		})
	})
}

// create creates a segment unless it exists. An earlier one may have been lost in a crash before it
// was durable. The caller sets stale if a rolled-back directory may have lost the segment, which
// is then created stale (D3).
func (n *node) create(id *wire.Identity, group int, stale bool) *replica {
	r := n.replica(id.Segment)
	if r == nil {
		r = n.newReplica(id.Segment, group)
		n.replicas = append(n.replicas, r)
	}
	if r.core == nil {
		meta := segment.NewMeta(id)
		meta.Doubtful = stale
		r.core = segment.New(r.id, meta, id.Epoch, stale)
		if stale {
			r.recoverEpoch()
		}
		n.log.enqueue(logOp{r: r, promise: id.Epoch, meta: &meta})
	}
	return r
}

func (n *node) newReplica(id block.SegmentID, group int) *replica {
	r := &replica{n: n, id: id, group: group}
	r.index = newIndex(n.cl.faults.Blocks, func(e entry) { n.cl.oracle.onChainJoin(r, e) })
	return r
}

// handleJoinOrPing handles JOIN and PING, which carry no records.
func (r *replica) handleJoinOrPing(m *message) {
	v := segment.Verdict{Refuse: r.core.Hears(&m.id, m.number)}
	if v.Refuse == nil {
		v = r.core.AdmitBare(&m.id, r.disk.promised)
	}
	if v.Refuse != nil {
		r.n.refuse(m, v.Refuse)
		return
	}
	if m.kind == msgJoin {
		r.core.Joined(m.number)
	}
	due := completion{conn: m.conn, life: m.generation, epoch: m.id.Epoch, progress: m.progress}
	if v.Promise == 0 && v.Meta == nil {
		r.acknowledge(&due)
		return
	}
	r.n.log.enqueue(logOp{r: r, promise: v.Promise, meta: v.Meta, done: due})
}

// write handles a message with records.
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
	if cl := r.n.cl; cl.trace.enabled {
		cl.tracef(r.group, "node %d accepts records %v to %v from gateway %d", r.n.no, m.records[0].LSN, m.records[len(m.records)-1].LSN, m.id.Epoch)
	}
	r.n.log.enqueue(logOp{r: r, promise: v.Promise, meta: v.Meta, records: r.n.cl.takeRecords(m),
		done: completion{conn: m.conn, life: m.generation, epoch: m.id.Epoch, progress: m.progress}})
}

func hasData(es []entry) bool {
	for _, e := range es {
		if e.Value.typ == wire.RecordWrite {
			return true
		}
	}
	return false
}

// acknowledge advances the floor as far as the writer's progress allows, and sends an ack.
func (r *replica) acknowledge(o *completion) {
	r.n.writer = max(r.n.writer, o.epoch)
	r.applyProgress(o.epoch, o.progress)
	r.sendAck(o.conn, o.life, o.epoch, o.progress.Stamp)
}

// sendAck sends an ack with the segment's position.
func (r *replica) sendAck(c *conn, generation uint32, to block.VolumeEpoch, stamp wire.Stamp) {
	cl := r.n.cl
	m := cl.newMessage(msgAck)
	m.group, m.id.Segment = r.group, r.id
	m.ack, m.refuse = r.core.Answer(to, segment.Log{
		SCL: r.chain.SCL(), Floor: r.chain.Floor(), Head: r.chain.Head(), Unlinked: r.chain.Pending(), Member: r.disk.meta.Member, Full: r.n.full > 0,
	}, stamp, r.pulling())
	m.ack.Critical = r.n.full == 2
	if cl.trace.enabled {
		cl.tracef(r.group, "node %d acks to gateway %d: SCL %v, damaged %v, gap %v, fenced %v",
			r.n.no, c.g.epoch, m.ack.SCL, m.ack.Damaged, m.ack.Gap, m.refuse != nil)
	}
	c.reply(generation, m)
}

// applyProgress applies the writer's progress. It raises the floor, and clears the damaged state if
// the segment has caught up.
func (r *replica) applyProgress(epoch block.VolumeEpoch, p wire.Progress) {
	cl, scl := r.n.cl, r.chain.SCL()
	if f := segment.FloorFor(epoch, p.Floor, scl); f > r.chain.Floor() && !r.hydration.Still() {
		if !r.chain.SetFloor(f, &r.index) {
			cl.oracle.fail(r.group, "node %d: floor %v from gateway %d is not on its chain: %s", r.n.no, f, epoch, r.chain.Describe())
			return
		}
		cl.oracle.onFloorRaised(r, f)
		if len(r.disk.entries) > 256 || cl.oneIn(16) {
			r.checkpoint()
		}
	}
	if r.core.Complete(epoch, p.Committed, scl) {
		r.disk.damaged, r.disk.meta.Doubtful = false, false
		if cl.trace.enabled {
			cl.tracef(r.group, "node %d is no longer damaged, at SCL %v", r.n.no, scl)
		}
	}
}

// recoverEpoch asks the metadata service for the volume's epoch. A segment that may have lost a
// promise must learn it before it accepts any message.
func (r *replica) recoverEpoch() {
	cl, generation := r.n.cl, r.n.generation
	cl.after(cl.meta.latency(r.n.zone), func() {
		current := cl.meta.epoch()
		cl.after(cl.upTo(cl.faults.Delay), func() {
			if r.n.generation != generation || r.core == nil {
				return
			}
			if e := r.core.Reassure(current); e != 0 {
				r.n.log.enqueue(logOp{r: r, promise: e})
			}
		})
	})
}

// read replies with the version of a block at the read point.
func (r *replica) read(m *message) {
	if refuse := r.core.AdmitRead(&m.id); refuse != nil {
		r.n.refuse(m, refuse)
		return
	}
	cl := r.n.cl
	err := r.hydration.Readable(m.at)
	if err == nil {
		err = r.chain.Readable(m.at)
	}
	if err != nil {
		if block.KindOf(err) == block.Stale {
			cl.oracle.onStaleRead(m, r)
		}
		r.n.refuse(m, &wire.Refuse{Kind: block.KindOf(err), Message: "this copy cannot serve the read point"})
		return
	}
	found := r.version(m.block, m.at)
	if r.detectCorrupt(m.block, found) {
		if !mutant.On(mutant.CorruptBlockServed) && !cl.faults.Sealed {
			r.n.refuse(m, &wire.Refuse{Kind: block.Corrupt, Message: "this copy of the block is corrupt"})
			return
		}
		found = corruptLSN
	}
	a := cl.newMessage(msgData)
	a.group, a.id, a.slot, a.gen = m.group, m.id, m.slot, m.gen
	a.found = found
	m.conn.reply(m.generation, a)
}
