package volume

import (
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/batchwriter"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
	"github.com/sextantdisk/sextant/wire"
)

// pieceOwner receives the result of one piece of a request. pieceDone may be called with a group's
// lock held, so it must only add waiters to the outbox and not notify them.
type pieceOwner interface {
	pieceDone(b *outbox, err error)
}

// readOp reads blocks of one group into dst, or maps them.
type readOp struct {
	g       *group
	owner   pieceOwner
	block   block.Index
	count   block.Count
	dst     []byte             // count blocks; nil for a map
	runs    func(r []wire.Run) // receives the reply's block ranges, if not nil
	began   pg.Time
	point   *block.LSN // receives the LSN as of which the data was read, if not nil
	lastErr error      // why the previous attempt at this read failed

	at         block.LSN
	membership *membership // as of when the read began; removed segments keep serving it
	// claimed is set while one daemon's reply is being processed, and stays set once the read has
	// finished, so that replies to hedged duplicates are discarded. A retry uses a new readOp.
	claimed    atomic.Bool
	badBlocks  []block.Index       // blocks with a valid checksum but wrong contents; used only while claimed is set
	cipherMeta *[]block.CipherMeta // receives the data's nonces and tags, if not nil

	mu struct {
		sync.Mutex
		candidates quorum.Votes // members that can serve this read point
		tried      quorum.Votes
		corrupt    quorum.Votes  // members whose copy turned out to be damaged
		unverified quorum.Votes  // members that were last asked to skip their own verification
		waiting    int           // attempts that await a reply
		hedged     time.Duration // when a hedge was last due; 0 if never
		err        error
		// frame and head hold the request until the connection has copied it.
		frame [1]batchwriter.Piece
		head  [160]byte
	}
}

// begin picks the read point (the LSN as of which to read) and sends the read to the best member.
// If the group cannot serve reads yet, the read is queued in the group.
func (o *readOp) begin(b *outbox) {
	g := o.g
	g.mu.Lock()
	o.beginLocked(b)
	g.mu.Unlock()
}

func (o *readOp) beginLocked(b *outbox) {
	g := o.g
	if g.mu.gone {
		o.owner.pieceDone(b, g.v.ended())
		return
	}
	g.startLocked(b)
	at, fx, ok := g.mu.machine.BeginReadSince(o.began, g.v.now(), g.v.confirmedAt())
	if !ok {
		g.mu.reads = append(g.mu.reads, o)
		g.applyEffects(b, fx)
		return
	}
	o.at, o.membership = at, g.membership.Load()
	o.mu.Lock()
	for m := range o.membership.links {
		if g.mu.machine.Serves(quorum.Member(m), at) {
			o.mu.candidates = o.mu.candidates.Add(quorum.Member(m))
		}
	}
	o.mu.Unlock()
	o.send(b)
}

func (o *readOp) retry() *readOp {
	return &readOp{g: o.g, owner: o.owner, block: o.block, count: o.count, dst: o.dst, runs: o.runs, cipherMeta: o.cipherMeta, point: o.point, began: o.began}
}

func (g *group) retryReadsLocked(b *outbox) {
	waiting := g.mu.reads
	g.mu.reads = nil
	for _, o := range waiting {
		o.beginLocked(b)
	}
}

// send sends the read to the best member that has not been tried, and reports whether there was
// such a member. If there is none and no reply is outstanding, the read is queued for a later
// retry.
func (o *readOp) send(b *outbox) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for {
		m, home, ok := o.chooseLocked()
		if !ok {
			break
		}
		o.mu.tried = o.mu.tried.Add(m)
		if o.submitLocked(b, m, home) {
			o.mu.waiting++
			return true
		}
	}
	if o.mu.waiting == 0 && o.claim() {
		o.parkLocked()
	}
	return false
}

// submitLocked queues the read for member m. It returns false if the connection is down.
func (o *readOp) submitLocked(b *outbox, m quorum.Member, home bool) bool {
	l := o.membership.links[m]
	ok := l.reads.submit(o, func(tag wire.Tag) []batchwriter.Piece { return o.encodeLocked(m, home, tag) })
	if ok {
		b.link(l)
	}
	return ok
}

// maySkipVerifyLocked reports whether member m may leave the checksums to the gateway (B3). A short
// read would gain nothing, and a read that has failed somewhere is likely to meet damage.
func (o *readOp) maySkipVerifyLocked(m quorum.Member) bool {
	return o.dst != nil && o.count >= wire.LongRead && o.mu.corrupt == 0 && o.lastErr == nil &&
		wire.Level(o.membership.links[m].reads.level.Load()) >= wire.DisksLevel
}

func (o *readOp) encodeLocked(m quorum.Member, home bool, tag wire.Tag) []batchwriter.Piece {
	r := wire.Read{
		Identity: o.g.identity(o.membership.members[m].ID),
		At:       o.at, Block: o.block, Count: o.count, Home: home, Unverified: o.maySkipVerifyLocked(m),
	}
	if o.mu.unverified &^= quorum.Votes(0).Add(m); r.Unverified {
		o.mu.unverified = o.mu.unverified.Add(m)
	}
	typ := wire.TypeRead
	if o.dst == nil {
		typ = wire.TypeMap
	}
	o.mu.frame[0].Head = r.Append(o.mu.head[:0], typ, tag)
	return o.mu.frame[:]
}

// parkLocked gives up on this attempt at a read, because no sufficiently up-to-date copy has
// answered. The read is queued in the group, and retried later as of a newer LSN.
func (o *readOp) parkLocked() {
	err := o.mu.err
	if err == nil {
		err = block.Errorf(block.Unavailable, "volume %s, group %v: no complete copy can be reached", o.g.v.info.Name, o.g.index)
	}
	o.g.v.jobs.add(func(b *outbox) {
		g := o.g
		g.mu.Lock()
		defer g.mu.Unlock()
		g.mu.machine.EndRead(o.at)
		if dead := g.v.ended(); dead != nil {
			o.owner.pieceDone(b, dead)
			return
		}
		again := o.retry() // tick fails it once it has waited for the I/O timeout
		again.lastErr = err
		g.mu.reads = append(g.mu.reads, again)
		g.wantTickLocked()
	})
}

func (o *readOp) claim() bool { return o.claimed.CompareAndSwap(false, true) }
func (o *readOp) unclaim()    { o.claimed.Store(false) }

// data handles a segment daemon's reply to a read. It reads the blocks directly into o.dst,
// verifies them (B3) and passes them on.
func (o *readOp) data(b *outbox, l *link, typ wire.Type, d *wire.Data, r *wire.Reader) error {
	if o.dst == nil && typ == wire.TypeRuns {
		o.handleReply(b, l, d, nil)
		return nil
	}
	packed := len(d.Sums) * block.Size
	if typ != wire.TypeData || o.dst == nil || packed > len(o.dst) || !covers(d.Runs, o.count) {
		return block.Errorf(block.Invalid, "invalid %v reply to a read of %d blocks", typ, o.count)
	}
	if err := r.Payload(o.dst[:packed]); err != nil {
		return err
	}
	err := wire.VerifyBlocks(o.dst[:packed], d.Sums)
	if err != nil && o.recheck(b, l) {
		o.g.v.cfg.Pool.cfg.Logger.Warn("received corrupt data from a segment daemon; asking it to verify its copy", "node", string(l.node), "err", err)
		o.unclaim()
		return nil
	}
	var repair *readRepair
	if err == nil {
		repair = o.newRepair(d, o.dst[:packed])
		var wrong block.Index
		if wrong, err = o.g.v.encryptor.decrypt(o.g.index, o.block, d, o.dst[:packed]); err != nil {
			o.g.v.encryptor.countBadReply(l.node)
			o.badBlocks = append(o.badBlocks, wrong)
		}
	}
	if err != nil {
		repair.release()
		o.g.v.cfg.Pool.cfg.Logger.Error("received corrupt data from a segment daemon", "node", string(l.node), "err", err)
		o.unclaim()
		o.failed(b, l, err, nil)
		return nil
	}
	unpack(o.dst, d.Runs, packed)
	o.handleReply(b, l, d, repair)
	return nil
}

// recheck handles a wrong checksum in a reply from link l. If the daemon did not verify the blocks,
// recheck asks it again, and returns true. Only the daemon can record the damage, or get past a
// corrupt page cache. The caller is l's reader, so the second reply cannot arrive before it returns.
func (o *readOp) recheck(b *outbox, l *link) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	m := o.membership.member(l)
	if m < 0 || !o.mu.unverified.Has(m) {
		return false
	}
	o.markCorruptLocked(m) // now, because a hedged read may finish before the second reply
	return o.submitLocked(b, m, false)
}

// markCorruptLocked counts member m's copy as damaged, and has the next good reply repair it.
func (o *readOp) markCorruptLocked(m quorum.Member) {
	if !o.mu.corrupt.Has(m) {
		o.mu.corrupt = o.mu.corrupt.Add(m)
		o.g.v.counters.CorruptReads.Add(1)
	}
}

// handleReply handles an intact reply. It delivers the reply, or first has it verified against
// another copy (E10).
func (o *readOp) handleReply(b *outbox, l *link, d *wire.Data, repair *readRepair) {
	if o.g.v.encryptor.verifies() && len(o.membership.members) > 1 {
		newReadVerifier(o, l, d, repair).send(b)
		return
	}
	o.deliver(b, d, repair)
}

// deliver passes a reply to the read's owner, unless the read has to be retried.
func (o *readOp) deliver(b *outbox, d *wire.Data, repair *readRepair) {
	if o.finish(b) {
		if o.runs != nil {
			o.runs(d.Runs)
		}
		if o.cipherMeta != nil {
			*o.cipherMeta = append((*o.cipherMeta)[:0], d.Seals...)
		}
		repair.send(b)
		for _, at := range o.badBlocks {
			o.g.rewriteBlock(b, at)
		}
		o.owner.pieceDone(b, nil)
	}
	repair.release()
}

// finish ends the read in the state machine and reports whether the data may be returned, which
// requires a valid read lease (R14). Without a lease, finish retries the read.
func (o *readOp) finish(b *outbox) bool {
	g := o.g
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.machine.EndRead(o.at)
	switch {
	case g.mu.gone || g.v.ended() != nil:
		o.owner.pieceDone(b, g.v.ended())
		return false
	case !g.mu.machine.MayReturnSince(o.began, g.v.now(), g.v.confirmedAt()):
		o.retry().beginLocked(b)
		return false
	}
	if o.point != nil {
		*o.point = o.at
	}
	return true
}

// covers reports whether the block ranges in runs add up to exactly n blocks.
func covers(runs []wire.Run, n block.Count) bool {
	var sum uint64
	for _, r := range runs {
		sum += uint64(r.Count)
	}
	return sum == uint64(n)
}

// unpack moves the data blocks that are packed at the front of dst to their final positions,
// working from back to front, and fills the gaps with zeroes.
func unpack(dst []byte, runs []wire.Run, packed int) {
	if packed == len(dst) {
		return
	}
	end := len(dst)
	for i := len(runs) - 1; i >= 0; i-- {
		n := int(runs[i].Count) * block.Size
		if runs[i].Kind == wire.RunData {
			copy(dst[end-n:end], dst[packed-n:packed])
			packed -= n
		} else {
			clear(dst[end-n : end])
		}
		end -= n
	}
}

// failed handles a read that one segment daemon refused or failed, by trying another copy.
func (o *readOp) failed(b *outbox, l *link, err error, refusal *wire.Refuse) {
	o.mu.Lock()
	o.mu.waiting--
	o.mu.err = err
	m := o.membership.member(l)
	switch {
	case errors.Is(err, block.Corrupt) && m >= 0:
		o.markCorruptLocked(m)
	case o.staleMembership(refusal) && m >= 0:
		o.mu.tried &^= quorum.Votes(0).Add(m)
	}
	o.mu.Unlock()
	if refusal != nil && refusal.Epoch > o.g.v.epoch {
		o.g.v.jobs.add(func(b *outbox) { o.g.step(b, pg.Input{Kind: pg.Refused, Member: m, Refuse: refusal}) })
	}
	if refusal != nil && refusal.Kind == block.Stale && refusal.Member > o.g.membership.Load().cfg.Membership {
		o.g.v.reconfigurer.refetch(o.g)
	}
	if !o.claimed.Load() {
		o.send(b)
	}
}

// staleMembership reports whether a segment refused a read only because the group's membership
// changed while the read was in flight. The gateway knows the new membership, so it can ask again.
func (o *readOp) staleMembership(r *wire.Refuse) bool {
	return r != nil && r.Kind == block.Stale && r.Member != 0 && r.Member > o.membership.cfg.Membership &&
		r.Member <= o.g.membership.Load().cfg.Membership
}

// skipped is called when the reply to a hedged read, from the daemon on link l, was discarded
// because another daemon replied first. It allows l to be asked again, in case the first reply is
// bad. If the first reply was already rejected, skipped resends the read, as nothing else will.
func (o *readOp) skipped(b *outbox, l *link) {
	o.mu.Lock()
	o.mu.waiting--
	if m := o.membership.member(l); m >= 0 {
		o.mu.tried &^= quorum.Votes(0).Add(m)
	}
	o.mu.Unlock()
	if !o.claimed.Load() {
		o.send(b)
	}
}

// overdue hedges the read by also sending it to another member, within the budget (R15) and at most
// once per second. Without these limits, hedging would multiply reads exactly when they are slow
// from overload. Hedging away from an unresponsive daemon costs no budget, because that daemon does
// no work.
func (o *readOp) overdue(b *outbox, l *link) {
	if o.claimed.Load() {
		return
	}
	if dead := o.g.v.ended(); dead != nil {
		if o.claim() {
			o.g.mu.Lock()
			o.g.mu.machine.EndRead(o.at)
			o.g.mu.Unlock()
			o.owner.pieceDone(b, dead)
		}
		return
	}
	now := l.pool.now()
	o.mu.Lock()
	due := o.mu.hedged == 0 || now-o.mu.hedged >= rehedgeDelay
	if due {
		o.mu.hedged = now
	}
	o.mu.Unlock()
	if due && (l.reads.unresponsive() || o.g.v.hedgeBudget.take()) && o.send(b) {
		o.g.v.counters.Hedged.Add(1)
	}
}

// rotateEvery is how often a group sends a read to the next member in rotation, however slow that
// member seems. Otherwise a member with one bad latency sample would never be measured again. Such
// reads meet a cold cache and may cross zones, so they must stay well below 1% to keep out of the
// p99.
const rotateEvery = 256

// orderForReads returns a group's copies in the order in which a gateway in zone prefers to read
// from them (R31). Copies in that zone come first. The order is rotated by the group's index, so
// that different groups send most of their reads to different daemons.
func (ms *membership) orderForReads(zone block.Zone) []quorum.Member {
	var near, far, rest []quorum.Member
	for i, l := range ms.links {
		switch m := quorum.Member(i); {
		case l == nil:
		case !slices.Contains(ms.quorum.Sets[0].Members, m): // it may still be catching up
			rest = append(rest, m)
		case zone != "" && ms.members[m].Zone == zone:
			near = append(near, m)
		default:
			far = append(far, m)
		}
	}
	rotated := func(all []quorum.Member) []quorum.Member {
		k := int(ms.cfg.Index) % max(len(all), 1)
		return slices.Concat(all[k:], all[:k])
	}
	return slices.Concat(rotated(near), rotated(far), rest)
}

// chooseLocked picks the copy to read from, among those not yet tried: the first in the group's order
// of preference that is expected to be at most twice as slow as the fastest (R31). That keeps hot data
// in one daemon's page cache, and lets its disk see reads in client order. home reports whether m is
// the first in that order.
func (o *readOp) chooseLocked() (m quorum.Member, home, ok bool) {
	var costs [quorum.MaxMembers]time.Duration
	var up quorum.Votes
	order, left, least := o.membership.readOrder, o.mu.candidates&^o.mu.tried, time.Duration(math.MaxInt64)
	for _, m := range order {
		if c := &o.membership.links[m].reads; left.Has(m) && c.up() {
			costs[m], up = c.cost(o.count), up.Add(m)
			least = min(least, costs[m])
		}
	}
	if turn := o.g.readCount.Add(1); turn%rotateEvery == 0 {
		if m := order[int(turn/rotateEvery)%len(order)]; up.Has(m) {
			return m, false, true
		}
	}
	m = -1 // if no candidate is connected
	for i, next := range order {
		switch {
		case !up.Has(next) || costs[next] > 2*least:
		case o.count < wire.LongRead || o.membership.links[next].reads.local():
			return next, i == 0, true
		case !ok: // a long read looks further for a local socket, because encryption takes most of its CPU time
			m, home, ok = next, i == 0, true
		}
	}
	return m, home, ok
}

// cost estimates the latency of one more read of n blocks from this daemon. A large read waits for
// each read in flight. The daemon serves small reads in batches, so they wait less. A local daemon
// is to keep large reads until it answers them late, so its queue counts as little.
func (c *readConn) cost(n block.Count) time.Duration {
	latency, ahead := time.Duration(c.ewma.Load()), c.inFlight.Load()
	if ahead > 0 {
		// A hung daemon yields no latency samples, so use the time since its last reply. That time is
		// measured periodically, and may be too high by maxWatchStep.
		latency = max(latency, c.silence()-maxWatchStep)
	}
	if n < wire.LongRead || c.local() {
		ahead /= wire.ReadBatch
	}
	return latency * time.Duration(1+ahead)
}

// measureMean updates the smoothed mean latency. A mean that is far too high falls faster: a daemon
// that seems slow gets few reads (see rotateEvery), so one stall would otherwise leave it unused for
// long.
func (c *readConn) measureMean(took time.Duration) {
	mean, weight := c.ewma.Load(), int64(8)
	if int64(took) < mean/4 {
		weight = 2
	}
	c.ewma.Store(mean + (int64(took)-mean)/weight)
}
