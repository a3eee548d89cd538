package segmentd

import (
	"context"
	"encoding/json"
	"log/slog"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/logstore"
	"github.com/sextantdisk/sextant/wire"
)

const (
	// DefaultScrubEvery is how often all data is read (rule S1).
	DefaultScrubEvery = 7 * 24 * time.Hour
	// scrubStep is the amount read in one step.
	scrubStep = 1 * block.MiB
	// minScrubRate is the minimum rate in bytes per second, so that a small disk is done within a
	// day. requestedScrubRate is the rate of a pass that an operator requested.
	minScrubRate       = 1 * block.MiB
	requestedScrubRate = 64 * block.MiB
	// The scrubber yields to a busy disk for busyDiskDelay, up to maxBusyDiskDelays times per read.
	busyDiskDelay     = 20 * time.Millisecond
	maxBusyDiskDelays = 25
	// scrubPoll is the interval between checks whether a pass is due. repairRetry is the interval
	// between retries of failed repairs.
	scrubPoll   = time.Second
	repairRetry = 10 * time.Second
	// scrubSaveEvery is how often the progress is saved.
	scrubSaveEvery = time.Minute
)

// scrubFile stores the progress, so that a pass resumes after a restart.
const scrubFile = "scrub.json"

// scrubFormat is the version of scrubFile.
//
//	1  initial version
const scrubFormat = 1

// ScrubState is the scrubber's progress. It is stored as JSON in scrub.json. The file may be up to
// a minute old, or missing, in which case some data is read twice.
type ScrubState struct {
	Format  uint32           `json:"format"`
	Running bool             `json:"running"`
	Hasty   bool             `json:"hasty"` // an operator requested this pass
	At      logstore.ScrubAt `json:"at"`
	Last    uint32           `json:"last_file"` // last log file of this pass
	Done    block.ByteCount  `json:"done_bytes"`
	Found   int              `json:"found"`  // damaged locations, in all passes
	Passes  int              `json:"passes"` // completed passes
	Began   time.Time        `json:"began"`
	Ended   time.Time        `json:"ended"` // end of the last completed pass

	// Left is the amount still to read. Next is the start of the next pass, if none is running.
	// Every is the interval between passes. All three are computed on request.
	Left block.ByteCount `json:"-"`
	Next time.Time       `json:"-"`

	Every time.Duration `json:"-"` // 0 means never
}

func (s *ScrubState) due(now time.Time, every time.Duration) bool {
	return !s.Running && (s.Began.IsZero() || !now.Before(s.Began.Add(every)))
}

// begin starts a scrub of the log files numbered up to last. hasty selects the faster rate.
func (s *ScrubState) begin(now time.Time, last uint32, hasty bool) {
	s.Running, s.Hasty, s.At, s.Last, s.Done, s.Began = true, hasty, logstore.ScrubAt{}, last, 0, now.Round(0).UTC()
}

func (s *ScrubState) recordStep(now time.Time, r logstore.Scrubbed) {
	s.At, s.Done, s.Found = r.Next, s.Done+r.Bytes, s.Found+r.Found
	if r.Done {
		s.Running, s.Hasty, s.Passes, s.Ended = false, false, s.Passes+1, now.Round(0).UTC()
	}
}

// pause returns the delay before the next step. It spreads the remaining data over the remaining
// time of the pass, but keeps the rate at or above minScrubRate.
func (s *ScrubState) pause(now time.Time, left block.ByteCount, every time.Duration) time.Duration {
	if s.Hasty {
		return time.Second / time.Duration(requestedScrubRate/scrubStep)
	}
	rest := s.Began.Add(every).Sub(now)
	steps := time.Duration(left/scrubStep + 1)
	return max(time.Millisecond, min(rest/steps, time.Duration(scrubStep/minScrubRate)*time.Second))
}

// scrubber periodically reads all data on the disk. It repairs the damage that it finds, and the
// damage that reads have found. Its state can be queried while it runs.
type scrubber struct {
	s           *Server
	every       time.Duration // 0 means repair only
	requested   chan struct{} // requests a pass immediately
	damageFound chan struct{} // damage was found

	lastSave   time.Time
	lastRepair time.Time
	rounds     int // repair rounds so far
	mu         struct {
		sync.Mutex
		state ScrubState
	}
}

// ScrubNow starts a pass over all data, or speeds up the pass that is running.
func (s *Server) ScrubNow() { wake(s.scrubber.requested) }

// Scrub returns the scrubber's progress.
func (s *Server) Scrub() ScrubState { return s.scrubber.progress() }

func (c *scrubber) progress() ScrubState {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.mu.state
	state.Every = c.every
	switch {
	case c.s.disk.store == nil:
	case state.Running:
		state.Left = c.s.disk.store.ScrubLeft(state.At, state.Last)
	case c.every > 0 && !state.Began.IsZero():
		state.Next = state.Began.Add(c.every)
	}
	return state
}

// run scrubs and repairs until the daemon stops.
func (c *scrubber) run() {
	if c.s.disk.store == nil {
		return
	}
	c.load()
	timer := c.s.clock.NewTimer(scrubPoll)
	defer timer.Stop()
	for {
		select {
		case <-c.s.ctx.Done():
			c.save()
			return
		case <-c.requested:
			c.begin(true)
		case <-c.damageFound:
			c.repair()
		case <-timer.C():
			c.begin(false)
			c.step()
		}
		timer.Reset(c.pause())
	}
}

// begin starts a scrub if one is due, or if the operator asked for one.
func (c *scrubber) begin(asked bool) {
	now := c.s.clock.Now()
	c.mu.Lock()
	state := &c.mu.state
	switch {
	case asked && state.Running:
		state.Hasty = true
	case asked || c.every > 0 && state.due(now, c.every):
		state.begin(now, c.s.disk.store.ScrubEnd(), asked)
	default:
		c.mu.Unlock()
		return
	}
	c.mu.Unlock()
	left := c.progress().Left
	c.s.log.Log(c.s.ctx, scrubLevel(left), "scrub started", "asked", asked, "bytes", left.String())
	c.save()
}

// scrubLevel returns the level at which to log a pass over n bytes: debug for a nearly empty log.
func scrubLevel(n block.ByteCount) slog.Level {
	if n < scrubStep {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// step scrubs the next piece of the log, preferably while the disk is idle.
func (c *scrubber) step() {
	now := c.s.clock.Now()
	if now.Sub(c.lastRepair) >= repairRetry {
		c.repair()
	}
	c.mu.Lock()
	state := c.mu.state
	c.mu.Unlock()
	if !state.Running || c.s.Failed() != nil || !c.awaitIdleDisk() {
		return
	}
	r, err := c.s.disk.store.Scrub(state.At, state.Last, scrubStep)
	if err != nil {
		return // the file was removed, or the log is closing
	}
	c.mu.Lock()
	c.mu.state.recordStep(c.s.clock.Now(), r)
	state = c.mu.state
	c.mu.Unlock()
	if r.Found > 0 {
		c.repair()
	}
	if r.Done {
		c.s.log.Log(c.s.ctx, scrubLevel(state.Done), "scrub finished", "bytes", state.Done.String(), "found_ever", state.Found)
	}
	if r.Done || now.Sub(c.lastSave) >= scrubSaveEvery {
		c.save()
	}
}

// awaitIdleDisk waits a limited time for an idle disk. It returns false if the daemon is stopping.
func (c *scrubber) awaitIdleDisk() bool {
	for range maxBusyDiskDelays {
		if c.s.disk.store.Stats().Queued == 0 && c.s.disk.store.Flushing() == 0 && !c.s.diskReads.busy() {
			return true
		}
		if !clock.Sleep(c.s.ctx, c.s.clock, busyDiskDelay) {
			return false
		}
	}
	return true
}

func (c *scrubber) pause() time.Duration {
	state := c.progress()
	if !state.Running {
		return scrubPoll
	}
	return state.pause(c.s.clock.Now(), state.Left, c.every)
}

// load restores the progress that the previous run saved. Without it, the scrub starts over.
func (c *scrubber) load() {
	raw, err := readFile(c.s.cfg.FS, path.Join(c.s.cfg.Dir, scrubFile))
	if err != nil {
		return
	}
	var state ScrubState
	if json.Unmarshal(raw, &state) != nil || state.Format != scrubFormat {
		c.s.log.Warn("cannot read the scrub's progress, so it starts over", "file", scrubFile)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.state = state
}

// save writes the progress to scrubFile. On a full or failed disk, the progress is not saved.
func (c *scrubber) save() {
	c.lastSave = c.s.clock.Now()
	if c.s.Failed() != nil {
		return
	}
	c.mu.Lock()
	c.mu.state.Format = scrubFormat
	raw, err := json.MarshalIndent(&c.mu.state, "", "  ")
	c.mu.Unlock()
	name := path.Join(c.s.cfg.Dir, scrubFile)
	if err == nil {
		err = writeFile(c.s.cfg.FS, name+".new", append(raw, '\n'))
	}
	if err == nil {
		err = c.s.cfg.FS.Rename(name+".new", name)
	}
	if err != nil {
		c.s.log.Debug("cannot save the scrub's progress", "err", err)
	}
}

// repairBatch limits the blocks of one segment that are repaired in a round.
const repairBatch = 64

// repair repairs blocks that are known to be damaged, by fetching them from peers (rule S2). Gateways
// repair the blocks that they read; this covers all the others.
func (c *scrubber) repair() {
	c.lastRepair = c.s.clock.Now()
	c.rounds++
	if c.s.Failed() != nil {
		return
	}
	for _, h := range c.s.segments.all() {
		if c.s.ctx.Err() != nil {
			return
		}
		c.refillSegment(h)
		if bad := slices.DeleteFunc(h.log.Bad(), unindexed); len(bad) > 0 {
			c.repairSegment(h, repairBatchFor(bad, c.rounds))
		}
	}
}

func unindexed(b logstore.BadBlock) bool { return b.Unindexed }

// refillSegment repairs the blocks whose index entries are lost, as long as that makes progress. They
// are fetched a MiB at a time, so repairBatch does not apply.
func (c *scrubber) refillSegment(h *replica) {
	for last := []logstore.BadBlock(nil); c.s.ctx.Err() == nil; {
		lost := sliceutil.Filter(h.log.Bad(), unindexed)
		if len(lost) == 0 || slices.Equal(blocksOf(lost), blocksOf(last)) {
			return
		}
		c.repairSegment(h, lost)
		last = lost
	}
}

func blocksOf(bad []logstore.BadBlock) []block.Index {
	return sliceutil.Map(bad, func(b logstore.BadBlock) block.Index { return b.Block })
}

// repairBatchFor returns the damaged blocks to repair in the given attempt. Successive attempts
// take different ones, so that blocks that no peer can supply do not hold up the rest.
func repairBatchFor(bad []logstore.BadBlock, round int) []logstore.BadBlock {
	if len(bad) <= repairBatch {
		return bad
	}
	from := round % ((len(bad) + repairBatch - 1) / repairBatch) * repairBatch
	return bad[from:min(from+repairBatch, len(bad))]
}

// repairSegment asks each peer in turn for the bad blocks, until all are repaired.
func (c *scrubber) repairSegment(h *replica, bad []logstore.BadBlock) {
	s := c.s
	ref := h.ref()
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	peers, err := s.cfg.Registry.Peers(ctx, ref.Volume, ref.PG)
	if err != nil {
		s.log.Warn("cannot repair damaged blocks yet: looking up the other copies failed", "segment", ref.Segment, "blocks", len(bad), "err", err)
		return
	}
	for _, p := range peers {
		if p.Segment == ref.Segment || p.Address == "" || len(bad) == 0 {
			continue
		}
		if bad, err = c.repairFrom(h, p, bad); err != nil {
			s.log.Info("cannot repair damaged blocks from a peer", "segment", ref.Segment, "peer", p.Node, "left", len(bad), "err", err)
		}
	}
	if len(bad) > 0 {
		s.log.Warn("cannot repair damaged blocks yet: no reachable copy has them intact", "segment", ref.Segment, "pg", ref.PG, "blocks",
			len(bad), "first", bad[0].Block)
	}
}

// repairFrom repairs the blocks that one peer has intact, and returns the rest.
func (c *scrubber) repairFrom(h *replica, from wireclient.Peer, bad []logstore.BadBlock) ([]logstore.BadBlock, error) {
	s := c.s
	p, err := s.dialPeer(from, h.identity())
	if err != nil {
		return bad, err
	}
	defer p.Close()
	stands, err := p.Standing(p.Place())
	if err != nil {
		return bad, err
	}
	p.Quote(&stands[0])
	left, bad := c.refillFrom(h, p, bad)
	for i, b := range bad {
		repair, err := h.log.BeginRepair(b.Block)
		if block.KindOf(err) == block.NotFound { // trimmed meanwhile
			continue
		}
		if err != nil {
			return append(left, bad[i:]...), err
		}
		span := repair.Span()
		payload, seal, err := p.Version(b.Block, span.Since, span.At)
		if kind := block.KindOf(err); kind == block.NotFound || kind == block.Corrupt { // the peer may still have the next block
			left = append(left, b)
			continue
		}
		if err != nil {
			return append(left, bad[i:]...), err
		}
		switch err := repair.Finish(payload, seal); block.KindOf(err) {
		case block.NotFound: // overwritten or repaired meanwhile
		case block.Mismatch:
			left = append(left, b)
		case block.Unknown:
			s.counters.Mended.Add(1)
			s.log.Info("repaired a damaged block from a peer", "segment", h.log.ID(), "block", b.Block, "peer", from.Node)
		default:
			return append(left, bad[i:]...), err
		}
	}
	return left, nil
}

// refillFrom repairs the blocks whose index entries are lost. It is unknown which version of them
// the segment had, so it fetches the peer's leaf as catch-up does. It returns those of the blocks
// that are still lost, and all the other blocks.
func (c *scrubber) refillFrom(h *replica, p *wireclient.Conn, bad []logstore.BadBlock) (left, others []logstore.BadBlock) {
	refilled := map[block.Index]bool{} // by the first block of each part of a leaf that was tried
	for _, b := range bad {
		if !b.Unindexed {
			others = append(others, b)
			continue
		}
		first := b.Block - b.Block%block.Index(leafPart)
		if _, tried := refilled[first]; !tried {
			n, err := refillPart(h, p, first)
			c.s.counters.Mended.Add(uint64(n))
			refilled[first] = err == nil && n > 0
			if err != nil {
				c.s.log.Info("cannot fetch blocks whose index entries are lost from a peer", "segment", h.log.ID(), "block", first, "err", err)
			} else {
				c.s.log.Info("repaired blocks whose index entries were lost", "segment", h.log.ID(), "block", first, "blocks", n)
			}
		}
		if !refilled[first] {
			left = append(left, b)
		}
	}
	return left, others
}

// refillPart repairs the lost blocks in one part of a leaf, and returns their number.
func refillPart(h *replica, p *wireclient.Conn, first block.Index) (int, error) {
	if err := p.Send((&wire.Take{Identity: p.Ident, Block: first, Count: leafPart}).Append(nil, 1)); err != nil {
		return 0, err
	}
	runs, buf, err := receiveLeafPart(p, first)
	defer releaseBuffer(buf)
	if err != nil {
		return 0, err
	}
	return h.log.Refill(runs)
}

// identity returns the segment's identity, with its current epochs.
func (h *replica) identity() wire.Identity {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.mu.core.Meta()
	return wire.Identity{Cluster: m.Cluster, Volume: m.Volume, Segment: h.log.ID(), PG: m.PG, Epoch: h.mu.core.Promised(), Member: m.Member}
}
