package cli

import (
	"context"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

type nodeJSON struct {
	ID       string `json:"id"`
	Zone     string `json:"zone"`
	Machine  string `json:"machine"`
	Address  string `json:"address"`
	State    string `json:"state"`
	Up       bool   `json:"up"`
	Segments int    `json:"segments"`
	Capacity uint64 `json:"capacity"`
	Used     uint64 `json:"used"`
	Live     uint64 `json:"live"`
	Damaged  uint64 `json:"damaged"`

	Maintenance  float64     `json:"maintenance_seconds"` // time remaining
	GivenUp      bool        `json:"given_up"`            // declared lost; its copies are rebuilt elsewhere
	Unreachable  bool        `json:"unreachable"`         // it is up, but other daemons cannot connect to it
	Unmended     int         `json:"unmended"`
	Folder       string      `json:"folder"`
	Failed       string      `json:"failed,omitempty"`
	Fullness     string      `json:"fullness"`
	Dead         uint64      `json:"dead"`
	Reserved     uint64      `json:"reserved"`
	Free         uint64      `json:"free"`
	Log          uint64      `json:"log"`
	IndexBlocks  int         `json:"index_blocks"`
	IndexBytes   uint64      `json:"index_bytes"`
	IndexLimit   uint64      `json:"index_limit,omitempty"`
	Stalls       int         `json:"stalls"`
	LongestFlush float64     `json:"longest_flush_seconds"`
	Flush        float64     `json:"flush_seconds"` // recent flush latency; 0 if there was no flush
	Scrub        scrubJSON   `json:"scrub"`
	Pulls        catchUpJSON `json:"pulls"`
	Version      string      `json:"version"`        // empty if not reported
	Silent       float64     `json:"silent_seconds"` // since its last heartbeat, or since the leader was elected
	SpaceNeeded  uint64      `json:"space_needed"`   // bytes that its file system lacks for checkpoints
}

// catchUpJSON is the progress of a node's segments in fetching missing data from other copies.
type catchUpJSON struct {
	Segments int     `json:"segments"`
	Records  uint64  `json:"record_bytes"`
	Leaves   uint64  `json:"leaf_bytes"`
	Left     uint64  `json:"left_bytes"`
	Rate     uint64  `json:"bytes_per_second"`
	Ends     float64 `json:"eta_seconds"`
}

func toCatchUpJSON(p metadata.Pulls) catchUpJSON {
	return catchUpJSON{Segments: p.Segments, Records: uint64(p.Records), Leaves: uint64(p.Leaves), Left: uint64(p.Left),
		Rate: uint64(p.Rate), Ends: p.Ends.Seconds()}
}

func catchUpLine(p metadata.Pulls) string {
	if p.Segments == 0 {
		return "none in progress"
	}
	line := fmt.Sprintf("%s fetching from peers: %s of log records and %s of copied blocks so far, at %s/s",
		block.Counted(p.Segments, "segment"), humanBytes(p.Records), humanBytes(p.Leaves), humanBytes(p.Rate))
	if p.Left > 0 {
		line += fmt.Sprintf("; about %s and %v to go", humanBytes(p.Left), p.Ends.Round(time.Second))
	}
	return line
}

// scrubJSON is a node's scrub in JSON output. Times are RFC 3339, or empty.
type scrubJSON struct {
	Running bool   `json:"running"`
	Done    uint64 `json:"done"`
	Total   uint64 `json:"total"`
	Found   int    `json:"found"`
	Mended  int    `json:"mended"`
	Passes  int    `json:"passes"`
	Began   string `json:"began"`
	Ended   string `json:"ended"`
	Next    string `json:"next"`
}

func toNodeJSON(n metadata.Node) nodeJSON {
	h, s := n.Health, n.Health.Scrub
	return nodeJSON{
		ID: string(n.ID), Zone: string(n.Zone), Machine: n.Machine, Address: n.Address, State: n.State.String(), Up: n.Up, Segments: n.Segments,
		Capacity: uint64(n.Capacity), Used: uint64(n.Used), Live: uint64(n.Live), Damaged: n.Damaged,
		Maintenance: n.Maintenance.Seconds(), GivenUp: n.GivenUp, Unreachable: n.Unreachable, Unmended: h.Unmended, Folder: h.Folder,
		Failed: h.Failed, Fullness: h.Fullness.String(),
		Dead: uint64(h.Dead), Reserved: uint64(h.Reserved), Free: uint64(h.Free), Log: uint64(n.Log),
		IndexBlocks: h.IndexBlocks, IndexBytes: uint64(h.IndexBytes), IndexLimit: uint64(h.IndexLimit), Stalls: h.Stalls,
		LongestFlush: h.LongestFlush.Seconds(), Flush: h.Flush.Seconds(),
		Scrub: scrubJSON{
			Running: s.Running, Done: uint64(s.Done), Total: uint64(s.Total), Found: s.Found, Mended: s.Mended, Passes: s.Passes,
			Began: formatRFC3339(s.Began), Ended: formatRFC3339(s.Ended), Next: formatRFC3339(s.Next),
		},
		Pulls: toCatchUpJSON(h.Pulls), Version: n.Version, Silent: n.Silent.Seconds(), SpaceNeeded: uint64(h.SpaceNeeded),
	}
}

func nodeTable(w *tabwriter.Writer, colors palette, nodes []metadata.Node) {
	printRow(w, "NODE", "ZONE", colors.paint(colorDefault, "UP"), "STATE", "SEGMENTS", "DATA", "FREE", "CAPACITY", "DAMAGED", "ADDRESS", "MACHINE", "VERSION")
	for _, n := range nodes {
		up, state := upCell(colors, n.Up), nodeState(n)
		switch {
		case !n.Up && n.State == metadata.NodeActive && !n.GivenUp && n.Maintenance == 0:
			state = "for " + heartbeatAge(n)
		case n.Up && n.Unreachable:
			up = colors.paint(colorRed, "UNREACHABLE")
		}
		data, free, damaged := "-", "-", "-"
		if n.Heard {
			data, free, damaged = humanBytes(n.Live), humanBytes(n.Capacity-min(n.Used, n.Capacity)), fmt.Sprint(n.Damaged)
		}
		printRow(w, n.ID, n.Zone, up, state, n.Segments, data, free, humanBytes(n.Capacity), damaged, n.Address, orDash(n.Machine), orDash(n.Version))
	}
}

// heartbeatAge formats the time since a node's last heartbeat.
func heartbeatAge(n metadata.Node) string {
	age := humanDuration(n.Silent)
	if n.Silent < time.Minute {
		age = n.Silent.Truncate(time.Second).String()
	}
	if !n.Heard {
		return "at least " + age
	}
	return age
}

// nodeState returns a node's administrative state, as set by the operator or by automatic repair.
func nodeState(n metadata.Node) string {
	if n.GivenUp {
		return "declared lost"
	}
	if n.Maintenance > 0 {
		return n.State.String() + ", maintenance " + humanDuration(n.Maintenance)
	}
	return n.State.String()
}

func nodeRows(w *tabwriter.Writer, colors palette, n metadata.Node) {
	nodeTable(w, colors, []metadata.Node{n})
	h := n.Health
	printRow(w)
	if !n.Heard {
		printRow(w, "The node has not reported to the current metadata leader.")
		printRow(w, "disk", n.Disk)
		return
	}
	catchUp := catchUpLine(h.Pulls)
	if !n.Up {
		printRow(w, "The node is down. These figures are from its last report, "+heartbeatAge(n)+" ago.")
		catchUp = "unknown while the node is down"
	}
	printRow(w, "disk", n.Disk)
	printRow(w, "directory", h.Folder)
	if h.Failed != "" {
		printRow(w, "FAILED", h.Failed)
	}
	fullness := ""
	if h.Fullness != metadata.RoomForAll {
		fullness = fmt.Sprintf(" (%v)", h.Fullness)
	}
	printRow(w, "space", fmt.Sprintf("%s live, %s garbage, %s reserved, %s free, %s total%s",
		humanBytes(n.Live), humanBytes(h.Dead), humanBytes(h.Reserved), humanBytes(h.Free), humanBytes(n.Capacity), fullness))
	printRow(w, "log files", humanBytes(n.Log))
	limit := ""
	if h.IndexLimit != 0 {
		limit = ", limit " + humanBytes(h.IndexLimit)
	}
	printRow(w, "index", fmt.Sprintf("%s, %s of memory%s", block.Counted(h.IndexBlocks, "block"), humanBytes(h.IndexBytes), limit))
	recent := ""
	if h.Flush > 0 {
		recent = fmt.Sprintf("; recent flush latency %v", h.Flush.Round(time.Microsecond))
	}
	printRow(w, "stalls", fmt.Sprintf("%s took 100ms or more; longest %v%s", block.Counted(h.Stalls, "flush"), h.LongestFlush.Round(time.Microsecond), recent))
	printRow(w, "damage", fmt.Sprintf("%s found since startup, %d not yet repaired", block.Counted(int(n.Damaged), "damaged location"), h.Unmended))
	printRow(w, "scrub", scrubLine(h.Scrub))
	printRow(w, "catch-up", catchUp)
}

func scrubLine(s metadata.Scrub) string {
	line := fmt.Sprintf("%s, %s found, %s repaired since startup",
		block.Counted(s.Passes, "pass"), block.Counted(s.Found, "damaged location"), block.Counted(s.Mended, "block"))
	switch {
	case s.Running:
		line += fmt.Sprintf("; running since %s: %s of %s", formatRFC3339(s.Began), humanBytes(s.Done), humanBytes(s.Total))
	case !s.Next.IsZero():
		line += fmt.Sprintf("; last pass ended %s, next starts %s", formatRFC3339(s.Ended), formatRFC3339(s.Next))
	}
	return line
}

func nodeCommand() *cli.Command {
	return &cli.Command{
		Name: "node", Usage: "list, drain, replace and remove storage nodes",
		Description: describe(`
			A node is one segment daemon with its disk. To add a node, start 'sextant segment' on an empty directory.`),
		Subcommands: []*cli.Command{
			{
				Name: "list", Usage: "list the nodes with their state and disk usage",
				Description: describe(`
					A node is DOWN if it sends no heartbeats, and UNREACHABLE if it sends them but other daemons cannot
					connect to it. DATA is the size of its readable blocks, and FREE is the capacity that neither they nor
					the log's reserve use. DAMAGED counts the damage found since the daemon started.`,
					"sextant node list"),
				Flags: adminFlags(), Action: adminAction(nil, listNodes),
			},
			{
				Name: "show", Usage: "show a node's details", ArgsUsage: "ID",
				Description: describe(`
					Shows the node's disk space, index memory, flush latency and damage, and the progress of its scrub and
					of copies that are catching up.`,
					"sextant node show a1"),
				Flags: adminFlags(), Action: adminAction([]string{"ID"}, showNode),
			},
			{
				Name: "scrub", Usage: "verify all data on a node now", ArgsUsage: "ID",
				Description: describe(`
					The node reads all of its data in the background, verifies the checksums, and repairs damaged blocks
					from other copies. Nodes also do this periodically (see --scrub-days of 'sextant segment').`,
					"sextant node scrub a1"),
				Flags:  adminFlags(),
				Action: nodeAction((*metadata.Client).ScrubNode, "started a scrub of node %[1]s; 'sextant node show %[1]s' shows the progress"),
			},
			maintenanceCommand(), drainCommand(), replaceNodeCommand(),
			{
				Name: "activate", Usage: "return a drained or replaced node to service", ArgsUsage: "ID",
				Description: describe(`
					Cancels 'sextant node drain' or 'sextant node replace', so that the node receives new copies again.
					If the node stays down, it is declared lost again after the repair-after setting.`,
					"sextant node activate a1"),
				Flags:  adminFlags(),
				Action: nodeAction((*metadata.Client).ActivateNode, "node %s is active and can receive new copies"),
			},
			{
				Name: "remove", Usage: "permanently remove an empty node from the cluster", ArgsUsage: "ID",
				Description: describe(`
					The node must hold no copies of live volumes, so drain or replace it first. Neither its ID nor its
					data directory can be used again.

					Volumes in the trash that still have copies on the node are deleted permanently. To keep them, let
					'sextant node drain --wait' finish first.`,
					"sextant node remove a1"),
				Flags: adminFlags(ifExistsFlag(), yesFlag()), Action: longAdminAction([]string{"ID"}, removeNode),
			},
		},
	}
}

// nodeAction returns an action that invokes call on the node named by the argument. On success it
// prints format, with the node's ID as the only operand.
func nodeAction(call func(*metadata.Client, context.Context, block.NodeID) error, format string) cli.ActionFunc {
	return adminAction([]string{"ID"}, func(ctx context.Context, c *cli.Context, m *metadata.Client) error {
		id := block.NodeID(c.Args().First())
		if err := call(m, ctx, id); err != nil {
			return err
		}
		notef(c, format, id)
		return nil
	})
}

func listNodes(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	nodes, err := m.Nodes(ctx)
	if err != nil {
		return err
	}
	return printResult(c, jsonList(nodes, toNodeJSON), func(w *tabwriter.Writer) { nodeTable(w, paletteOf(c), nodes) })
}

func showNode(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	n, err := m.Node(ctx, block.NodeID(c.Args().First()))
	if err != nil {
		return err
	}
	return printResult(c, toNodeJSON(n), func(w *tabwriter.Writer) { nodeRows(w, paletteOf(c), n) })
}
