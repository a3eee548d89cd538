package cli

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/times"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// groupsAtOnce is how many groups of an image are read at a time.
const groupsAtOnce = 4

type exportJSON struct {
	File    string      `json:"file"` // empty: it was not left there, for something is lost
	Volume  string      `json:"volume"`
	ID      string      `json:"id"`
	Time    time.Time   `json:"time"`
	Size    uint64      `json:"size"`
	Data    uint64      `json:"data"`
	Damaged []rangeJSON `json:"damaged"`
}

// rangeJSON is bytes of a volume that its backup has lost.
type rangeJSON struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
	Error  string `json:"error"`
}

// exportBackup is 'backup export'.
func exportBackup(ctx context.Context, c *cli.Context, r *restore.Client) error {
	if c.String("to") == "" {
		return usagef(c, "--to must name the image's file")
	}
	ref, err := parseRef(c, c.Args().First())
	if err != nil {
		return err
	}
	v, err := r.ExportSource(ctx, ref)
	if err != nil {
		return err
	}
	at := v.Moment
	f, err := os.OpenFile(c.String("to"), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	j := exportJSON{File: f.Name(), Volume: v.Name, ID: v.At.ID.String(), Time: at.Time, Size: uint64(at.Size)}
	err = errors.Join(j.write(c, f, v.History, at), f.Close())
	lost := block.Counted(len(j.Damaged), "range")
	switch keep := len(j.Damaged) == 0 || c.Bool("damaged-as-zeroes"); {
	case err != nil:
		return errors.Join(err, os.Remove(f.Name()))
	case !keep:
		j.File = ""
		err = errors.Join(block.Errorf(block.Corrupt, "the backup has lost %s of volume %s as it was at %s: --damaged-as-zeroes writes the rest; an earlier --time may be whole, 'sextant backup verify' tells", lost, v.Name, times.Format(at.Time)), os.Remove(f.Name()))
	case len(j.Damaged) > 0:
		err = block.Errorf(block.Corrupt, "%s has volume %s as it was at %s, but for %s that the backup has lost: they are zeroes", f.Name(), v.Name, times.Format(at.Time), lost)
	default:
		did(c, "%s has volume %s as it was at %s: %v, %v of it data", f.Name(), v.Name, times.Format(at.Time), at.Size, block.ByteCount(j.Data))
	}
	return errors.Join(err, show(c, j, j.table))
}

func (j *exportJSON) table(w *tabwriter.Writer) {
	if len(j.Damaged) > 0 {
		row(w, "OFFSET", "LENGTH", "LOST")
	}
	for _, r := range j.Damaged {
		row(w, r.Offset, r.Length, r.Error)
	}
}

// write writes a volume to a file, which stays thin where nothing is, and notes what cannot be read.
func (j *exportJSON) write(c *cli.Context, f *os.File, h *view.History, at pack.Moment) error {
	v, err := h.View(at)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var gaps []view.Gap
	v = v.Despite(func(g view.Gap) {
		mu.Lock()
		defer mu.Unlock()
		gaps = append(gaps, g)
	})
	size, err := v.Bytes()
	if err != nil {
		return err
	}
	gaps, j.Data = nil, uint64(size) // Group finds them again
	p := showTransfer(c, "writing "+f.Name(), size)
	defer p.end()
	if err := f.Truncate(int64(at.Size)); err != nil {
		return err
	}
	groups, err := v.Groups()
	if err != nil {
		return err
	}
	tasks, ctx := errgroup.WithContext(c.Context)
	tasks.SetLimit(groupsAtOnce)
	for _, g := range groups {
		tasks.Go(func() error {
			return v.Group(g, func(first block.Index, data []byte) error {
				p.add(block.ByteCount(len(data)))
				_, err := f.WriteAt(data, int64(g)*int64(v.GroupSize)+int64(first)*block.Size)
				return errors.Join(err, ctx.Err())
			})
		})
	}
	err = errors.Join(tasks.Wait(), f.Sync())
	j.Damaged = ranges(gaps, v.GroupSize)
	return err
}

// ranges are gaps as ranges of a volume with groups of a size, rising.
func ranges(gaps []view.Gap, size block.ByteCount) []rangeJSON {
	slices.SortFunc(gaps, func(a, b view.Gap) int { return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Block, b.Block)) })
	all := []rangeJSON{}
	for _, g := range gaps {
		r := rangeJSON{uint64(g.Group)*uint64(size) + uint64(g.Block)*block.Size, uint64(g.Count) * block.Size, g.Err.Error()}
		if k := len(all) - 1; k >= 0 && all[k].Offset+all[k].Length == r.Offset {
			all[k].Length += r.Length
			continue
		}
		all = append(all, r)
	}
	return all
}
