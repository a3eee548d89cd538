package page

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

const (
	// tilesMost is how many disks are drawn as tiles; more are squares (V9).
	tilesMost = 200
	// nameShort is how long a name may be that fits into a narrow tile.
	nameShort = 3
	// namedMost is how many disks in trouble a zone names beside its squares.
	namedMost = 12
)

// zone is the disks that may fail at once.
type zone struct {
	Name        string
	Mood        mood
	Works, All  int
	Tiles       []disk // those of the zone, or, beside squares, those in trouble
	More        int    // that are in trouble, too
	Wide        bool   // a disk has a long name
	Squares     []mood
	Used, Holds block.ByteCount
}

// disk is a segment daemon with its disk.
type disk struct {
	metadata.Node
	Mood    mood
	Says    string
	Percent int // taken
	Link    string
	Copies  int
	Found   int // damaged places since its start, as the status has them
}

// diskOf judges what a node tells of itself.
func (k *view) diskOf(n *metadata.Node) disk {
	m, says := state(n)
	return disk{Node: *n, Mood: k.proven(m), Says: k.was(says), Found: int(n.Damaged), Percent: percent(n.Used, n.Capacity), Link: nodeLink(string(n.ID)), Copies: n.Segments - n.Departed}
}

// state is how a node does, and the word for it.
func state(n *metadata.Node) (m mood, says string) {
	h := &n.Health
	switch {
	case h.Failed != "":
		return ill, "disk failed"
	case !n.Up && n.Maintenance > 0:
		return busy, "in maintenance"
	case !n.Heard && n.Silent < metadata.DownAfter:
		return unknown, "not heard yet"
	case !n.Up && n.GivenUp:
		return ill, "given up"
	case !n.Up:
		return ill, "silent"
	case n.Unreachable:
		return ill, "unreachable"
	case h.Unmended > 0:
		return ill, "damaged"
	case h.Fullness >= metadata.DiskFull:
		return ill, "full"
	case h.Fullness >= metadata.NearlyFull:
		return poor, "nearly full"
	case n.State == metadata.NodeDraining && n.Copies() == 0:
		return busy, "emptied"
	case n.State == metadata.NodeDraining:
		return busy, "being emptied"
	case h.Pulls.Segments > 0:
		return busy, "takes copies"
	}
	return well, "up"
}

// zones are all disks by zone, by name.
func (k *view) zones() (all []zone) {
	nodes, squares := k.Status.Nodes, len(k.Status.Nodes) > tilesMost
	for i := range nodes {
		d := k.diskOf(&nodes[i])
		at := slices.IndexFunc(all, func(z zone) bool { return z.Name == string(d.Zone) })
		if at < 0 {
			at = len(all)
			all = append(all, zone{Name: string(d.Zone), Mood: well})
		}
		z := &all[at]
		z.All++
		z.Used, z.Holds = z.Used+d.Used, z.Holds+d.Capacity
		if d.Usable() {
			z.Works++
		}
		if badness[d.Mood] > badness[z.Mood] {
			z.Mood = d.Mood
		}
		z.Wide = z.Wide || len(d.ID) > nameShort
		if squares {
			z.Squares = append(z.Squares, d.Mood)
		}
		switch {
		case squares && badness[d.Mood] < badness[poor]:
		case squares && len(z.Tiles) >= namedMost:
			z.More++
		default:
			z.Tiles = append(z.Tiles, d)
		}
	}
	slices.SortFunc(all, func(a, b zone) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// disksPage lists disks, those in trouble first.
type disksPage struct {
	Disks      []disk
	Pager      pager
	Works, All int
	Used, Size block.ByteCount
	Zones      []string
	Zone       string // the one that is shown; empty: all
	Old        bool
}

func (k *view) disksPage(query url.Values) any {
	p := disksPage{Zone: query.Get("zone"), All: len(k.Status.Nodes), Old: k.old()}
	var disks []disk
	for i := range k.Status.Nodes {
		d := k.diskOf(&k.Status.Nodes[i])
		p.Used, p.Size = p.Used+d.Used, p.Size+d.Capacity
		if d.Usable() {
			p.Works++
		}
		if z := string(d.Zone); !slices.Contains(p.Zones, z) {
			p.Zones = append(p.Zones, z)
		}
		if p.Zone == "" || p.Zone == string(d.Zone) {
			disks = append(disks, d)
		}
	}
	slices.Sort(p.Zones)
	slices.SortStableFunc(disks, func(a, b disk) int {
		return cmp.Or(badness[b.Mood]/badness[poor]-badness[a.Mood]/badness[poor], strings.Compare(string(a.Zone), string(b.Zone)), strings.Compare(string(a.ID), string(b.ID)))
	})
	p.Disks, p.Pager = cut(disks, "/nodes", query)
	return p
}

// diskPage is all that is known of one disk.
type diskPage struct {
	disk
	Problems  []problem
	Since     time.Time // of its silence; zero: it is heard
	Live      int       // percent of its capacity, as the next ones
	Dead      int
	Reserved  int
	IndexFull int
	Events    []event
}

func (k *view) diskPage(id string) (any, bool) {
	i, there := k.nodes[id]
	if !there {
		return nil, false
	}
	p := diskPage{disk: k.diskOf(&k.Status.Nodes[i]), Problems: k.problems("node " + id), Events: k.eventsOf("node "+id, eventsBeside)}
	if !p.Up && p.Heard {
		p.Since = k.Told.Add(-p.Silent)
	}
	h := &p.Health
	p.Live, p.Dead, p.Reserved = percent(p.Node.Live, p.Capacity), percent(h.Dead, p.Capacity), percent(h.Reserved, p.Capacity)
	p.IndexFull = percent(h.IndexBytes, h.IndexLimit)
	return p, true
}

func nodeLink(id string) string { return "/nodes/" + url.PathEscape(id) }
