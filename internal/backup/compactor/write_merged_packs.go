package compactor

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/sextantdisk/sextant/internal/backup/packread"
	"github.com/sextantdisk/sextant/internal/backup/retention"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

const (
	// runPackBytes is the target size of the packs that a compaction writes.
	runPackBytes = 64 * block.MiB
	// sharedPoints is the most restore points that are listed in a pack that also has block data. A
	// longer list gets a pack of its own, so that reading data never fetches it (K40).
	sharedPoints = 4096
)

// rewrite compacts the input packs of m into new packs, keeping only the data that unexpired
// restore points need. It reports any damaged input to the cluster before it returns, so that the
// need for a repair is recorded before the new packs can replace the inputs.
func (s *step) rewrite(ctx context.Context, m *merge) (pack.Merged, error) {
	expired, err := s.expire(ctx, m)
	if err != nil {
		return pack.Merged{}, err
	}
	filter := m.filter(expired)
	kept := m.points[:0]
	for i, p := range m.points {
		if !expired[i] {
			kept = append(kept, p)
		}
	}
	if m.points = nil; s.build == nil {
		s.build = pack.NewBuilder()
	}
	w := &runWriter{
		c: s.Compactor, info: m.newest.Info, points: kept, damaged: map[*input][]view.Gap{},
		run: pack.Merged{First: m.first, Last: m.last, Points: summarize(kept), Written: s.terms.Date, Measured: s.terms.Date, Shadowed: m.shadowed},
	}
	if len(kept) > sharedPoints {
		err = w.finishPack(ctx)
	}
	if err == nil {
		err = m.eachGroup(ctx, func(t *tables) error { return w.group(ctx, t, filter) })
	}
	if err == nil {
		err = w.finishPack(ctx)
	}
	if err != nil {
		return pack.Merged{}, s.reportError(ctx, err)
	}
	var faults []view.Fault
	for _, in := range m.inputs {
		if blocks := w.damaged[in]; len(blocks) > 0 {
			slices.SortFunc(blocks, func(a, b view.Gap) int { return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Block, b.Block)) })
			faults = append(faults, view.Fault{Key: in.object.Key(), Err: blocks[0].Err, First: pack.Moment{Number: in.pack.FirstMoment()}, Blocks: blocks})
		}
	}
	return w.run, s.report(ctx, faults...)
}

// runWriter writes the packs of a run, which is the output of one compaction.
type runWriter struct {
	c       *Compactor
	info    *pack.Info // of the newest input
	run     pack.Merged
	points  []pack.Moment   // go into the first pack
	groups  []block.PGIndex // in the pack that is being built
	damaged map[*input][]view.Gap
}

// finishPack stores the pack that is being built. An empty pack is stored only if it is the
// compaction's first, which lists the restore points.
func (w *runWriter) finishPack(ctx context.Context) error {
	if len(w.groups) == 0 {
		if len(w.run.Files) > 0 {
			return nil
		}
		w.c.build.Begin(w.run.First)
	}
	w.c.packs++
	i := pack.Info{
		Cluster: w.info.Cluster, Volume: w.info.Volume, VolumeName: w.info.VolumeName, GroupSize: w.info.GroupSize,
		Name: pack.Name{Epoch: w.c.cfg.Epoch, Number: w.c.packs, Writer: w.c.cfg.Writer}, Moments: w.points, Keys: w.info.Keys,
	}
	object, err := w.c.build.End(i)
	if err != nil {
		return err
	}
	f := pack.File{Name: i.Name, Size: block.ByteCount(len(object)), FirstGroup: 1} // FirstGroup > LastGroup means that it has no group
	if len(w.groups) > 0 {
		f.FirstGroup, f.LastGroup = w.groups[0], w.groups[len(w.groups)-1]
	}
	w.run.Files, w.points, w.groups = append(w.run.Files, f), nil, nil
	return objstore.Ensure(ctx, w.c.cfg.Volume.Store, i.Name.Key(i.Cluster, i.Volume, pack.Runs), object)
}

// group writes the block versions of one protection group that the retention filter keeps. It
// starts a new pack only between the block ranges that the filter yields, because a reader takes
// the first version of a block that it finds.
func (w *runWriter) group(ctx context.Context, t *tables, filter *retention.Filter) error {
	var waiting []retention.Piece
	bytes := block.ByteCount(0)
	err := t.apply(filter, func(pieces []retention.Piece) error {
		n := t.bytes(pieces)
		if bytes+n > runPackBytes && len(waiting) > 0 {
			if err := w.flush(ctx, t, waiting); err != nil {
				return err
			}
			waiting, bytes = nil, 0
		}
		if n <= runPackBytes {
			waiting, bytes = append(waiting, pieces...), bytes+n
			return nil
		}
		return w.writeLargeWindow(ctx, t, pieces)
	})
	if err != nil || len(waiting) == 0 {
		return err
	}
	if err := w.add(ctx, t, waiting); err != nil {
		return err
	}
	if w.c.build.Size() >= runPackBytes {
		return w.finishPack(ctx)
	}
	return nil
}

// flush adds the block ranges in pieces to the pack that is being built, and stores that pack.
func (w *runWriter) flush(ctx context.Context, t *tables, pieces []retention.Piece) error {
	if err := w.add(ctx, t, pieces); err != nil {
		return err
	}
	return w.finishPack(ctx)
}

// writeLargeWindow writes a range of blocks that has too many versions for one pack, newest first.
func (w *runWriter) writeLargeWindow(ctx context.Context, t *tables, pieces []retention.Piece) error {
	slices.SortStableFunc(pieces, func(a, b retention.Piece) int { return cmp.Compare(t.run(b).Moment, t.run(a).Moment) })
	for len(pieces) > 0 {
		n, bytes := 0, block.ByteCount(0)
		for n < len(pieces) && (n == 0 || bytes < runPackBytes) {
			bytes += t.bytes(pieces[n : n+1])
			n++
		}
		if err := w.flush(ctx, t, pieces[:n]); err != nil {
			return err
		}
		pieces = pieces[n:]
	}
	return nil
}

// add copies the block ranges in pieces from the input packs to the pack that is being built.
func (w *runWriter) add(ctx context.Context, t *tables, pieces []retention.Piece) error {
	type sourceRun struct{ source, run int }
	versions := make([]pack.Version, len(pieces))
	wants := make([][]pack.Want, len(t.from))
	ofRun := map[sourceRun][]int{}
	data := make([]byte, t.bytes(pieces))
	for i, p := range pieces {
		r, v := t.run(p), &versions[i]
		v.Run = pack.Run{Block: r.Block + block.Index(p.Skip), Count: p.Count, Moment: r.Moment, Kind: r.Kind}
		if r.Kind != pack.Data {
			continue
		}
		v.Sums, v.Data, data = r.Sums[p.Skip:][:p.Count], data[:int(p.Count)*block.Size], data[int(p.Count)*block.Size:]
		if len(r.Seals) > 0 {
			v.Seals = r.Seals[p.Skip:][:p.Count]
		}
		wants[p.Source] = append(wants[p.Source], pack.Want{Run: p.Run, Skip: p.Skip, Count: p.Count})
		ofRun[sourceRun{p.Source, p.Run}] = append(ofRun[sourceRun{p.Source, p.Run}], i)
	}
	var jobs []packread.Job
	for source, in := range t.from {
		if len(wants[source]) == 0 {
			continue
		}
		// target returns the part of the output (in versions) that is to receive the input blocks x.
		target := func(x pack.Want) pack.Version {
			of := ofRun[sourceRun{source, x.Run}]
			i := of[slices.IndexFunc(of, func(i int) bool { return pieces[i].Skip <= x.Skip && x.Skip < pieces[i].Skip+pieces[i].Count })]
			v, skip := versions[i], x.Skip-pieces[i].Skip
			v.Block, v.Count, v.Sums, v.Data = v.Block+block.Index(skip), x.Count, v.Sums[skip:], v.Data[int(skip)*block.Size:]
			return v
		}
		jobs = append(jobs, packread.Job{
			Object: in.object, Pack: in.pack, Table: t.all[source], Wants: wants[source],
			Visit:   func(x pack.Want, data []byte) error { copy(target(x).Data, data); return nil },
			Damaged: func(x pack.Want, why error) error { return w.writeFiller(in, t.group, target(x), why) },
		})
	}
	if err := packread.Read(ctx, jobs); err != nil {
		return block.Wrap(block.KindOf(err), err, "group %v", t.group)
	}
	if len(w.groups) == 0 {
		w.c.build.Begin(w.run.First)
	}
	w.groups = append(w.groups, t.group)
	return w.c.build.Add(t.group, 0, 0, versions)
}

// writeFiller replaces damaged blocks with filler, and keeps their original checksums so that
// reading them still fails (K39). Dropping the blocks would expose older data. If their whole
// object is missing, it may yet reappear, so writeFiller fails the compaction instead.
func (w *runWriter) writeFiller(in *input, g block.PGIndex, v pack.Version, why error) error {
	if errors.Is(why, block.NotFound) {
		return asFault(in.object, why)
	}
	for i := range int(v.Count) {
		filler := pack.Filler(v.Sums[i])
		if copy(v.Data[i*block.Size:], filler); mutant.On(mutant.FillerPassesChecksum) {
			v.Sums[i] = block.Checksum(filler)
		}
	}
	if !errors.Is(why, pack.ErrFiller) {
		w.damaged[in] = append(w.damaged[in], view.Gap{Group: g, Block: v.Block, Count: v.Count, Err: why})
	}
	return nil
}
