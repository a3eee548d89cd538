package upload

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/uplink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/journal"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
	"github.com/sextantdisk/sextant/volume"
)

// session is the backup of one volume to one store, as long as this gateway has it.
type session struct {
	a      *Archive
	number uint64 // those that begin later have higher ones
	line   *line
	store  objstore.Store
	tap    uplink.Volume
	log    *slog.Logger
	build  *pack.Builder
	thrift thrift // its own
	puts   sync.WaitGroup
	room   chan struct{}   // has a place for each pack that may be on its way
	before <-chan struct{} // closed when all is stored that this gateway had of the volume before
	done   chan struct{}   // closed when all is stored
	asks   chan struct{}   // has a token when a moment is to be taken for somebody
	looks  chan struct{}   // has a token when it is to be looked for holes
	behind *written        // where the packs end of which the store has lost some; nil: it has lost none
	ctx    context.Context //nolint:containedctx // ends with the volume
	over   context.CancelFunc

	mu struct {
		sync.Mutex
		journal  *journal.Journal // nil until the store has told where the history ends
		taken    []volume.Records // since the last moment: the journal refers to their memory
		drafted  []volume.Records // of the moments that wait for a pack
		began    time.Time        // when the first of these was taken
		onTheWay block.ByteCount
		flying   []time.Time // the first moments of packs that are on their way
		since    time.Time   // see Status
		catching map[block.PGIndex]bool
		rests    map[block.PGIndex]time.Time // until when those rest that did not catch up
		met      bool                        // the journal knows all groups that were there at the opening
		had      bool                        // the volume was surely ours until its last moment
		last     bool                        // its last moment was taken
		taking   taking
		newest   pack.Name
		stored   pack.Name // the last pack that the store has taken, or had at first
		whole    pack.Name // the last one before which the store has taken all
		written  written
		bridged  bool      // a hole lies behind us, or there is none
		left     time.Time // the last moment before that hole
		lost     bool      // a pack was not stored
		emptied  bool      // the store has lost what it had
		refused  string    // what the store has said when it was logged last
		status   Status
	}
}

// Status is how the backup of a volume does.
type Status struct {
	Volume block.VolumeID
	Name   string
	Store  string // where it is stored
	// Saved is the last moment that can be restored; the zero time: this gateway has stored none.
	Saved time.Time
	// Since is from when on what was written may not be there yet; the zero time: all is.
	Since time.Time
	// Waiting is how much data is not stored yet, Behind how many groups wait to be read anew.
	Waiting block.ByteCount
	Behind  int
	Stored  block.ByteCount // in packs, since the volume was opened
	Packs   int
	Err     error // what the store has said last, if it refuses
}

func newSession(a *Archive, l *line, to objstore.Store) *session {
	info := l.tap.Volume()
	s := &session{a: a, line: l, store: to, tap: l.tap, log: a.cfg.Logger.With("volume", info.Name), build: pack.NewBuilder(), room: make(chan struct{}, putsAtOnce), done: make(chan struct{}), asks: make(chan struct{}, 1), looks: make(chan struct{}, 1)}
	s.ctx, s.over = context.WithCancel(a.ctx)
	s.mu.catching, s.mu.rests = map[block.PGIndex]bool{}, map[block.PGIndex]time.Time{}
	s.mu.status = Status{Volume: info.ID, Name: info.Name, Store: to.String()}
	s.mu.since = a.cfg.Clock.Now()
	return s
}

func (s *session) place() view.Volume {
	return view.Volume{Store: objstore.Patient(s.store, s.a.cfg.Clock, patience, nil), Cluster: s.tap.Cluster(), ID: s.tap.Volume().ID}
}

// again asks the store until it answers, or until ctx ends.
func (s *session) again(ctx context.Context, what string, do func() error) error {
	for told := false; ; {
		err := objstore.Again(ctx, s.a.cfg.Clock, func(err error) {
			s.note(err)
			if !told {
				told = true
				s.log.Warn("the backup's store does not answer; writes go on, and the backup waits", "doing", what, "err", err)
			}
		}, do)
		s.note(err)
		if err == nil || ctx.Err() != nil || errors.Is(err, errEmptied) || errors.Is(err, block.Exists) || errors.Is(err, block.Corrupt) || errors.Is(err, block.Version) {
			return err
		}
		if s.news(err) {
			s.log.Error("the backup's store refuses; writes go on without a backup", "doing", what, "err", err)
		}
		select { // a person has to see to it
		case <-ctx.Done():
			return err
		case <-s.a.cfg.Clock.After(refusedPause):
		}
	}
}

// beforeWithin is how long a session waits for the one before. What it does not wait for is
// taken from the segments.
const beforeWithin = 10 * time.Second

// patience is how long a single request is repeated while a history is read.
const patience = time.Minute

// refusedPause is how often it is tried again what a person has to mend first.
const refusedPause = time.Minute

// news reports whether the store refuses for another reason than the last one that was logged.
func (s *session) news(err error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	again := s.mu.refused == err.Error()
	s.mu.refused = err.Error()
	return !again
}

func (s *session) note(err error) {
	s.mu.Lock()
	s.mu.status.Err = err
	s.mu.Unlock()
}

// run takes the backup up where the store's history ends, and goes on until the volume has ended
// and its last pack is stored.
func (s *session) run() {
	defer close(s.done)
	defer s.finish()
	defer s.releaseAll()
	if err := s.resume(); err != nil {
		if s.a.ctx.Err() == nil && s.ctx.Err() == nil {
			s.log.Error("the volume gets no backup", "err", err)
			s.note(err)
			s.tap.End()
			<-s.ctx.Done()
		}
		return
	}
	for s.ctx.Err() == nil {
		s.moment()
		asked := s.asked()
		if asked || s.due() { // a renewal by itself would hardly come between this moment and the next
			_ = s.tap.Confirm() // if it fails the pack waits for the next renewal
		}
		s.packUp(false)
		if !asked && s.idle() {
			s.tap.Sleep(s.ctx.Done(), s.asked)
		}
		select {
		case <-s.ctx.Done():
		case <-s.asks:
		case <-s.a.cfg.Clock.After(momentEvery):
		}
	}
	s.packUp(true)
}

// finish waits until all is stored, and notes where the next session can go on.
func (s *session) finish() {
	s.puts.Wait()
	s.mu.Lock()
	newest, whole := s.mu.newest, !s.mu.lost && s.a.ctx.Err() == nil
	emptied, last := s.mu.emptied, s.mu.written
	s.mu.Unlock()
	if emptied {
		s.line.beginAnew(s, last)
	}
	if whole && newest != (pack.Name{}) {
		s.line.ended(s.store, newest)
	}
}

// due reports whether what waits is old enough to be stored.
func (s *session) due() bool {
	every := s.line.every()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.journal != nil && s.mu.journal.Drafted() && s.a.cfg.Clock.Now().Sub(s.mu.began) >= every
}

// idle reports whether nothing is to be done before something is written.
func (s *session) idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	j := s.mu.journal
	return s.mu.met && j.Quiet() && !j.Drafted() && len(j.Unready()) == 0
}

// resume makes the journal.
func (s *session) resume() error {
	select { // the packs of the session before are a part of the history
	case <-s.before:
	case <-s.ctx.Done():
	case <-s.a.cfg.Clock.After(beforeWithin):
	}
	var end view.End
	err := s.again(s.ctx, "looking where the history ends", func() (err error) {
		end, err = view.FindEnd(s.ctx, s.place())
		return err
	})
	if err != nil {
		return err
	}
	info := s.tap.Volume()
	writer := s.line.writer
	goesOn := end.Name == s.line.went(s.store) || s.behind != nil && end.Name.Epoch == info.Epoch && end.Name.Writer == writer
	if last, copied := s.line.copied(end.Name); copied && !goesOn {
		s.behind, goesOn = &last, true
	}
	if end.Name.Epoch >= info.Epoch && !goesOn {
		return block.Errorf(block.Held, "%s has a backup of epoch %d of volume %s, which has only reached epoch %d: the metadata service has gone back, or another cluster is a copy of this one and uses the same store. Nothing is stored before that is settled",
			s.store, end.Name.Epoch, info.Name, info.Epoch)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.last {
		return block.Errorf(block.Closed, "volume %s was closed", info.Name)
	}
	s.mu.stored, s.mu.whole, s.mu.bridged = end.Stored, end.Name, true
	if s.behind == nil && (end.Cut || end.Lost && !end.Whole.IsZero()) {
		s.behind = &written{end.Name, end.Moment, end.Time}
	}
	if b := s.behind; b != nil && (end.Lost || end.Name != b.name) {
		s.mu.whole, s.mu.bridged, s.mu.left = pack.Name{}, false, end.Whole
		end = b.follow(end)
	}
	s.mu.written = written{end.Name, end.Moment, end.Time}
	s.mu.journal = journal.New(journal.Config{
		Cluster: s.tap.Cluster(), Volume: info.ID, GroupSize: info.Geometry.PGSize, Epoch: info.Epoch, Writer: writer,
		Follows: end.Name, Moment: end.Moment, Time: end.Time, Lacks: end.Lacks, Positions: end.Positions,
	})
	return nil
}

// Last takes what is left before the volume is closed.
func (s *session) Last() {
	s.moment()
	s.mu.Lock()
	s.mu.last = true
	s.mu.Unlock()
}

// Over ends the session, but for what is to be stored.
func (s *session) Over(had bool) {
	s.mu.Lock()
	s.mu.had, s.mu.last = had, true
	s.mu.Unlock()
	s.over()
}

// landedLocked notes that a pack was stored.
func (s *session) landedLocked(first, last time.Time) {
	s.mu.flying = slices.DeleteFunc(s.mu.flying, first.Equal)
	j := s.mu.journal
	switch {
	case len(s.mu.flying) > 0:
		s.mu.since = slices.MinFunc(s.mu.flying, time.Time.Compare)
	case s.mu.met && j.Quiet() && !j.Drafted() && len(j.Unready()) == 0:
		s.mu.since = time.Time{}
	default:
		s.mu.since = last
	}
}

func (s *session) status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.mu.status
	st.Waiting = s.mu.onTheWay
	st.Since = s.mu.since
	if !s.mu.left.IsZero() && (!s.mu.bridged || st.Saved.IsZero()) {
		st.Since = s.mu.left
	}
	if j := s.mu.journal; j != nil {
		st.Waiting += j.Bytes()
		st.Behind = len(j.Unready())
	}
	return st
}

// late tells for how long something has waited to be stored, and how many groups are behind. A
// store that only takes what its disk has to spare is never late.
func (s *session) late() (d time.Duration, behind int, ok bool) {
	st := s.status()
	switch {
	case s.a.plan.Load().Spare && errors.Is(st.Err, block.NoSpace):
		return 0, 0, false
	case st.Since.IsZero():
		return 0, st.Behind, true
	}
	return max(0, s.a.cfg.Clock.Now().Sub(st.Since)), st.Behind, true
}

func (s *session) releaseAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	release(s.mu.taken)
	release(s.mu.drafted)
	s.mu.taken, s.mu.drafted = nil, nil
}

func release(all []volume.Records) {
	for i := range all {
		all[i].Release()
	}
}
