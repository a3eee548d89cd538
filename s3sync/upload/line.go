package upload

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/uplink"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/volume"
)

// line is a volume that this gateway has, with its backup as the plan wants it: one session after
// the other, or none.
type line struct {
	a   *Archive
	tap uplink.Volume
	// writer is the name under which packs are written.
	writer pack.Writer
	// hurried: somebody waits until all is stored.
	hurried atomic.Bool

	mu struct {
		sync.Mutex
		unsaved bool     // the volume is left out
		over    bool     // the volume has ended
		now     *session // nil: there is no backup
		// without is since when there should be one, and the store cannot be used; else the zero time.
		without time.Time
		// ends are the last packs of sessions that came to a good end, by store: the next one
		// there goes on with them.
		ends map[string]pack.Name
		// wrote is where the packs end that were made, for whatever store.
		wrote written
	}
}

func newLine(a *Archive, t uplink.Volume) *line {
	l := &line{a: a, tap: t, writer: pack.Writer(a.cfg.Uplink.Rand())}
	l.mu.unsaved, l.mu.ends = t.Volume().Unsaved, map[string]pack.Name{}
	return l
}

// follow begins or ends the backup, if the plan has changed.
func (l *line) follow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	plan := l.a.plan.Load()
	to := plan.Store
	if l.mu.unsaved {
		to = nil
	}
	switch {
	case to != nil || l.mu.unsaved || plan.Unable == nil:
		l.mu.without = time.Time{}
	case l.mu.without.IsZero():
		l.mu.without = l.a.cfg.Clock.Now()
	}
	switch s := l.mu.now; {
	case l.mu.over, s != nil && to != nil && s.store.String() == to.String():
		return
	case s != nil:
		s.Over(false)
		l.mu.now = nil
	}
	if to == nil {
		l.tap.End()
		return
	}
	l.tap.Begin()
	l.mu.now = l.a.begin(l, to, nil)
}

// beginAnew has a session follow one whose store has lost some of what it had. It goes on behind what that
// has written last, and stores all that is not left.
func (l *line) beginAnew(s *session, last written) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.over || l.mu.now != s || l.a.ctx.Err() != nil {
		return
	}
	s.log.Error("the backup's store has lost some of what it had of the volume, which is stored anew", "backup", s.store.String())
	l.mu.now = l.a.begin(l, s.store, &last)
}

// Want is volume.Backup's.
func (l *line) Want(saved bool) {
	l.mu.Lock()
	changed := l.mu.unsaved == saved
	l.mu.unsaved = !saved
	l.mu.Unlock()
	if changed {
		l.follow()
	}
}

// unable tells of a volume that should have a backup and has none, because its store cannot be used.
func (l *line) unable() (Status, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.over || l.mu.without.IsZero() {
		return Status{}, false
	}
	info := l.tap.Volume()
	return Status{Volume: info.ID, Name: info.Name, Since: l.mu.without, Err: l.a.plan.Load().Unable}, true
}

// every is how old the data of a pack gets.
func (l *line) every() time.Duration {
	if l.hurried.Load() {
		return 0
	}
	return l.a.plan.Load().Every
}

func (l *line) session() *session {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.now
}

// Take is volume.Backup's.
func (l *line) Take(token block.MomentToken) {
	if s := l.session(); s != nil {
		s.ask(token)
	}
}

// Taken is volume.Backup's.
func (l *line) Taken() (token block.MomentToken, moment block.MomentNumber, at time.Time) {
	s := l.session()
	if s == nil {
		return 0, 0, time.Time{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.taking.answered, s.mu.taking.answer.Number, s.mu.taking.answer.Time
}

// Last is volume.Backup's.
func (l *line) Last() {
	if s := l.session(); s != nil {
		s.Last()
	}
}

// Late is volume.Backup's.
func (l *line) Late() (d time.Duration, behind int, ok bool) {
	s := l.session()
	if s == nil {
		st, unable := l.unable()
		return max(0, l.a.cfg.Clock.Now().Sub(st.Since)), 0, unable
	}
	return s.late()
}

// Refused is volume.Backup's.
func (l *line) Refused() bool {
	s := l.session()
	if s == nil {
		_, unable := l.unable()
		return unable
	}
	err := s.status().Err
	return err != nil && !errors.Is(err, block.Unavailable)
}

// Over is volume.Backup's.
func (l *line) Over(had bool) {
	l.mu.Lock()
	s := l.mu.now
	l.mu.over = true
	l.mu.Unlock()
	if s != nil {
		s.Over(had)
	}
	l.a.mu.Lock()
	delete(l.a.mu.lines, l)
	l.a.mu.Unlock()
}

// ended notes what a session has stored last in a store.
func (l *line) ended(in objstore.Store, last pack.Name) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.ends[in.String()] = last
}

// made notes a pack that was made.
func (l *line) made(w written) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.name.Number > l.mu.wrote.name.Number { // another store may have begun with the first number
		l.mu.wrote = w
	}
}

// copied reports whether a store's history ends with a pack of this line, though that was stored elsewhere:
// somebody has copied the store of before, and the backup goes on in the copy. That may lack the last packs,
// so it is told where they end.
func (l *line) copied(end pack.Name) (written, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.wrote, end.Writer == l.writer && end.Number <= l.mu.wrote.name.Number
}

// went gives the last pack of a session in a store.
func (l *line) went(in objstore.Store) pack.Name {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.ends[in.String()]
}

var _ volume.Backup = (*line)(nil)
