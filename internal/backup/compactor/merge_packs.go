package compactor

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/internal/backup/expiry"
	"github.com/sextantdisk/sextant/internal/backup/packchain"
	"github.com/sextantdisk/sextant/internal/backup/packread"
	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// logPacks is the number of log packs that one compaction takes at most (K42).
const logPacks = 256

type input struct {
	view.Listed
	folder pack.Folder
	object packread.Object
	// shadow is set for a newer pack that the compaction reads but does not rewrite, only to learn
	// which blocks of the older packs have been overwritten since.
	shadow bool

	// Set by open.
	pack       *pack.Pack
	points     []pack.Moment     // the restore points that are complete, which means that they lack no data
	last       pack.MomentNumber // the highest point number, including incomplete points
	firstTaken time.Time         // when the first point was taken, even if it is incomplete
	origin     bool              // some point, complete or not, depends on another volume's backup
}

func (c *Compactor) input(folder pack.Folder, l view.Listed) *input {
	v := c.cfg.Volume
	return &input{Listed: l, folder: folder, object: c.scope.Object(v.Store, l.Name.Key(v.Cluster, v.ID, folder), l.Size)}
}

func (c *Compactor) logInput(l view.Listed) *input { return c.input(pack.Log, l) }

func (c *Compactor) runInput(f pack.File) *input {
	return c.input(pack.Runs, view.Listed{Name: f.Name, Size: f.Size})
}

// open reads a pack's metadata. It tries twice before it treats the pack as missing or damaged.
func (c *Compactor) open(ctx context.Context, in *input) (err error) {
	for range 2 {
		in.points, in.last, in.firstTaken, in.origin = nil, 0, time.Time{}, false
		in.pack, err = c.cfg.Volume.Scan(c.reader, in.folder, in.Listed, in.object.Opener(ctx), func(m pack.Moment) {
			if in.last == 0 {
				in.firstTaken = m.Taken()
			}
			in.last, in.origin = max(in.last, m.Number), in.origin || m.Origin != nil
			if m.Lacks == "" {
				in.points = append(in.points, m)
			}
		})
		if !view.Unreadable(err) {
			break
		}
		in.object.Release()
	}
	return asFault(in.object, err)
}

// merge is the set of packs that one compaction reads.
type merge struct {
	inputs      []*input // oldest first
	newest      *pack.Pack
	first, last pack.MomentNumber
	points      []pack.Moment // the complete restore points, except those of a shadow input
	// bottom is set if the inputs hold the volume's oldest data. Zeroed blocks then need no entry
	// unless they overwrite data, as with tombstones in an LSM tree's bottom level.
	bottom bool
	// shadowed is set if the last input is not merged, but only read to learn which older blocks it
	// overwrites. The field next then holds the time of its first complete restore point.
	shadowed bool
	next     time.Time
}

// openMerge opens the packs to compact, in parallel. oldest is set if the backup has no older pack.
func (c *Compactor) openMerge(ctx context.Context, inputs []*input, oldest bool) (*merge, error) {
	var tasks errgroup.Group
	tasks.SetLimit(packread.Requests)
	for _, in := range inputs {
		tasks.Go(func() error { return c.open(ctx, in) })
	}
	if err := tasks.Wait(); err != nil {
		return nil, err
	}
	m := &merge{inputs: inputs, first: inputs[0].pack.FirstMoment()}
	complete, origin := 0, false
	for _, in := range inputs {
		complete, origin = complete+len(in.points), origin || in.origin
	}
	// A clone has older data beneath its oldest pack: that of its source volume. A restore point that
	// lacks data may omit the source, so only a complete one proves that there is none (K36).
	m.bottom = oldest && complete > 0 && !origin
	m.points = make([]pack.Moment, 0, complete)
	for _, in := range inputs {
		if m.shadowed = in.shadow; !in.shadow {
			m.newest, m.first, m.last = in.pack, min(m.first, in.pack.FirstMoment()), max(m.last, in.last)
			m.points, in.points = append(m.points, in.points...), nil
		}
	}
	return m, nil
}

func (s *step) openRuns(ctx context.Context, r expiry.Rewrite) (*merge, error) {
	var inputs []*input
	runs := s.m.Runs[r.First : r.First+r.Runs]
	for _, run := range runs {
		for _, f := range run.Files {
			inputs = append(inputs, s.runInput(f))
		}
	}
	if r.Log {
		shadow := s.logInput(s.log[0])
		shadow.shadow, inputs = true, append(inputs, shadow)
	}
	m, err := s.openMerge(ctx, inputs, r.First == 0)
	if err != nil {
		return nil, err
	}
	for _, run := range runs {
		m.last = max(m.last, run.Last)
	}
	if r.Log {
		if err := s.checkLinks(inputs[len(inputs)-1:]); err != nil {
			return nil, err
		}
		first, err := s.firstInLog(ctx, s.log)
		m.next = first.Time
		return m, err
	}
	return m, nil
}

// compactRuns merges several runs (outputs of earlier compactions) into one. If promote is set, the
// result moves up one level, as in an LSM tree.
func (s *step) compactRuns(ctx context.Context, r expiry.Rewrite, promote bool) error {
	m, err := s.openRuns(ctx, r)
	if err != nil {
		return s.reportError(ctx, err)
	}
	run, err := s.rewrite(ctx, m)
	if err != nil {
		return err
	}
	for _, old := range s.m.Runs[r.First : r.First+r.Runs] {
		run.Level = max(run.Level, old.Level)
		for _, f := range old.Files {
			scheduleDeletion(s.m, f.Name.Key(s.m.Cluster, s.m.Volume, pack.Runs), f.Size, 0)
		}
	}
	if promote {
		run.Level++
	}
	s.m.Runs, s.changed = slices.Replace(s.m.Runs, r.First, r.First+r.Runs, run), true
	return nil
}

// compactLog merges the oldest n uncompacted packs, but at most logPacks, into one sorted run.
func (s *step) compactLog(ctx context.Context, n int) error {
	inputs := sliceutil.Map(s.log[:min(n, logPacks)], s.logInput)
	m, err := s.openMerge(ctx, inputs, len(s.m.Runs) == 0)
	if err == nil && s.terms.Recorded {
		err = s.checkLinks(inputs)
	}
	if err != nil {
		return s.reportError(ctx, err)
	}
	run, err := s.rewrite(ctx, m)
	if err != nil {
		return err
	}
	positions := map[block.PGIndex]pack.Position{}
	for _, x := range s.m.Positions {
		positions[x.Group] = x
	}
	for _, in := range inputs {
		for _, x := range in.pack.Positions {
			positions[x.Group] = x
		}
		scheduleDeletion(s.m, in.object.Key(), in.Size, 0)
	}
	run.Level = 1
	s.m.Runs, s.changed = append(s.m.Runs, run), true
	s.m.GroupSize, s.m.VolumeName, s.m.Log, s.m.LogDigest = m.newest.GroupSize, m.newest.VolumeName, m.newest.Name, m.newest.Digest
	s.m.Positions = slices.SortedFunc(maps.Values(positions), func(a, b pack.Position) int { return cmp.Compare(a.Group, b.Group) })
	return nil
}

// checkLinks checks that each pack to be compacted records its predecessor's digest (K31).
// Compaction drops the digests, so afterwards a pack that was swapped in the store would go
// unnoticed.
func (s *step) checkLinks(log []*input) error {
	previous := s.m.LogDigest
	for _, in := range log {
		if !packchain.Linked(previous, in.pack.FollowsDigest) {
			return asFault(in.object, block.Errorf(block.Corrupt, "backup object %v does not continue the object that is stored before it", in.Name))
		}
		previous = in.pack.Digest
	}
	return nil
}

// mergeLog compacts uploaded packs, keeping every restore point, and adds the output to m.
func (c *Compactor) mergeLog(ctx context.Context, m *pack.Manifest, log []view.Listed) error {
	defer c.scope.Release()
	for packs := range slices.Chunk(log, logPacks) {
		s := &step{Compactor: c, terms: expiry.Terms{Hold: true}, m: m, log: packs}
		if err := s.compactLog(ctx, len(packs)); err != nil {
			return err
		}
	}
	return nil
}

// tables holds, for one group, the block index of each pack that is being compacted.
type tables struct {
	group block.PGIndex
	from  []*input
	all   []*pack.Table // nil where a part has no table
}

func (m *merge) filter(expired []bool) *retention.Filter {
	filter := &retention.Filter{Bottom: m.bottom}
	for i, p := range m.points {
		if !expired[i] {
			filter.Kept = append(filter.Kept, p.Number)
		}
	}
	if m.shadowed {
		for _, p := range m.inputs[len(m.inputs)-1].points {
			filter.Kept = append(filter.Kept, p.Number)
		}
	}
	return filter
}

func (m *merge) eachGroup(ctx context.Context, visit func(*tables) error) error {
	groups := map[block.PGIndex][]*input{}
	for _, in := range m.inputs {
		for _, part := range in.pack.Parts {
			if !in.shadow || groups[part.Group] != nil {
				groups[part.Group] = append(groups[part.Group], in)
			}
		}
	}
	for _, g := range slices.Sorted(maps.Keys(groups)) {
		t := &tables{group: g, from: groups[g], all: make([]*pack.Table, len(groups[g]))}
		var tasks errgroup.Group
		tasks.SetLimit(packread.Requests)
		for i, in := range t.from {
			tasks.Go(func() (err error) {
				if t.all[i], err = in.object.Table(ctx, in.pack, in.pack.Part(g)); err != nil {
					return asFault(in.object, block.Wrap(block.KindOf(err), err, "the block table of group %v in %s", g, in.object.Key()))
				}
				return nil
			})
		}
		if err := tasks.Wait(); err != nil {
			return err
		}
		if err := visit(t); err != nil {
			return err
		}
	}
	return nil
}

// apply passes the block versions that filter keeps to visit. It omits those of an input that is
// only read, not compacted (see input.shadow).
func (t *tables) apply(filter *retention.Filter, visit func([]retention.Piece) error) error {
	return filter.Sift(t.all, func(pieces []retention.Piece) error {
		return visit(slices.DeleteFunc(pieces, func(p retention.Piece) bool { return t.from[p.Source].shadow }))
	})
}

func (t *tables) run(p retention.Piece) *pack.Run { return &t.all[p.Source].Runs[p.Run] }

func (t *tables) bytes(pieces []retention.Piece) (n block.ByteCount) {
	for _, p := range pieces {
		if t.run(p).Kind == pack.Data {
			n += block.ByteCount(p.Count) * block.Size
		}
	}
	return n
}

// pointBytes is roughly what a restore point takes in a pack.
const pointBytes = 32

// measure returns how many bytes, before compression, a compaction would free by dropping the
// expired restore points. It reads only the packs' block tables, not their data.
func (m *merge) measure(ctx context.Context, expired []bool) (freed, total block.ByteCount, err error) {
	var kept block.ByteCount
	for _, dropped := range expired {
		if total += pointBytes; !dropped {
			kept += pointBytes
		}
	}
	filter := m.filter(expired)
	err = m.eachGroup(ctx, func(t *tables) error {
		for i, table := range t.all {
			if table != nil && !t.from[i].shadow {
				for _, w := range table.All() {
					total += block.ByteCount(w.Count) * block.Size
				}
			}
		}
		return t.apply(filter, func(pieces []retention.Piece) error { kept += t.bytes(pieces); return nil })
	})
	return total - kept, total, err
}
