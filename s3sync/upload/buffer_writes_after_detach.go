package upload

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/journal"
	"github.com/sextantdisk/sextant/volume"
	"github.com/sextantdisk/sextant/wire"
)

// maxTails limits how many upload sessions of one volume may hold writes in memory after a detach.
// Otherwise repeated attaching during an outage would use unbounded memory (K6).
const maxTails = 3

// tail buffers the writes to a volume that was closed before its upload to the backup had started,
// which takes several requests. Without the buffer, a briefly attached volume would have to be
// reopened to be backed up.
type tail struct {
	cut    volume.Cut
	at     time.Time
	groups []groupTail
}

// groupTail holds one group's writes since it was opened, for upload after the volume closes.
type groupTail struct {
	index block.PGIndex
	end   block.LSN // the end of the group's log when the volume was opened
	pages []volume.Records
}

// takeTail copies out of the gateway's memory all writes since the volume was opened, for upload
// after it closes. It returns nil if there are none, or they would not make a complete restore
// point.
func (s *session) takeTail() *tail {
	if !s.first || s.tap.Again() {
		return nil
	}
	t := &tail{}
	t.cut, t.at = s.cut()
	complete, written, bytes := true, false, block.ByteCount(0)
	s.tap.Groups(false, func(i block.PGIndex, open bool, end block.LSN) {
		g := groupTail{index: i, end: end}
		complete = complete && open
		for after, more := end, true; more && complete; {
			var r volume.Records
			r, more, complete = s.tap.Take(i, after, t.cut.UpTo)
			for k := range r.All {
				written = written || r.All[k].Type != wire.RecordOpen
				bytes += block.ByteCount(len(r.All[k].Payload))
			}
			g.pages, after = append(g.pages, r), r.UpTo
			complete = complete && !s.a.exceeds(bytes, 1)
		}
		t.groups = append(t.groups, g)
	})
	if !complete || !written {
		t.release()
		return nil
	}
	s.setCountedLocked(bytes)
	return t
}

func (t *tail) release() {
	if t == nil {
		return
	}
	for _, g := range t.groups {
		release(g.pages)
	}
}

// replayTailLocked queues for upload the writes that were buffered when the volume closed (see
// tail), and takes the upload session's last restore point from them.
func (s *session) replayTailLocked() {
	t, j := s.mu.tail, s.mu.journal
	if t == nil {
		return
	}
	s.mu.tail = nil
	for _, g := range t.groups {
		j.Opened(g.index, g.end)
		if state, _ := j.State(g.index); state != journal.Linked { // the store lacks earlier records
			release(g.pages)
			continue
		}
		for _, r := range g.pages {
			s.addLocked(g.index, r)
		}
	}
	s.mu.groupsKnown, s.mu.drained = true, true
	s.pointLocked(t.cut, t.at)
}
