package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/admin"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/metadata"
)

// copyStateJSON is the state of one copy of a group in JSON output.
type copyStateJSON struct {
	Node    string `json:"node"`
	Segment string `json:"segment"`
	State   string `json:"state"` // "whole" (complete), "doubted" (stale), "rebuilding" or "silent" (down)
	SCL     string `json:"scl"`
	Votes   bool   `json:"votes"` // false if the group has dropped this copy
}

func trustCommand() *cli.Command {
	return &cli.Command{
		Name: "trust", ArgsUsage: "[VOLUME] [INDEX]", Usage: "force recovery from a copy that may be stale",
		Description: describe(`
			Use this when a group has too few complete copies to open. A copy is stale if its disk was restored
			to an older state, or has lost part of its log. The command declares the best copy complete.
			With --lost, a group also continues with fewer copies than a write quorum. The nodes are declared
			lost, and their copies are rebuilt as soon as other nodes can take them.

			Acknowledged writes that no remaining copy has are lost. So first bring back any disks that still
			have their latest state. Switch off the nodes that you name with --lost: a gateway that can still
			reach them could serve stale data.

			With only VOLUME and INDEX, the command shows the state of the group's copies, and changes nothing.`,
			"sextant pg trust db 0", "sextant pg trust db --all", "sextant pg trust --all-volumes --lost a1,a2,b1"),
		Flags: adminFlags(
			stringFlag("segment", "", "the copy to recover from, by its node or its id"),
			boolFlag("all", "instead of INDEX: recover every group that cannot open, each from its best copy"),
			&cli.BoolFlag{Name: "all-volumes", Usage: "instead of VOLUME: like --all, for every volume, including detached ones and those in the trash"},
			stringFlag("lost", "", "NODE[,...] whose copies are permanently lost"),
			boolFlag("force", "recover an encrypted volume even if the copy may need encryption keys that were deleted"),
		),
		Action: runTrust,
	}
}

func runTrust(c *cli.Context) error {
	all := c.Bool("all") || c.Bool("all-volumes")
	switch {
	case all && c.String("segment") != "":
		return usagef(c, "--all chooses the best copy of each group, and cannot be combined with --segment")
	case c.String("lost") != "" && c.String("segment") == "" && !all:
		return usagef(c, "--lost requires --segment to name the copy to recover from, or --all for the best copy of each group")
	case c.Bool("all-volumes"):
		return longAdminAction(nil, trustAllVolumes)(c)
	case c.Bool("all"):
		return longAdminAction([]string{"VOLUME"}, trustAll)(c)
	}
	return adminAction([]string{"VOLUME", "INDEX"}, trustCopy)(c)
}

func recoveryFromFlags(ctx context.Context, c *cli.Context, m *metadata.Client, volume string) (*admin.ForcedRecovery, error) {
	return admin.NewForcedRecovery(ctx, m, volume, listValue(c, "lost"), c.Bool("force"))
}

// warnAboutUnknownNodes warns of names in --lost that match no node. A typo would otherwise look like
// success.
func warnAboutUnknownNodes(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	nodes, err := m.Nodes(ctx)
	if err != nil {
		return err
	}
	for _, name := range listValue(c, "lost") {
		if !slices.ContainsFunc(nodes, func(n metadata.Node) bool { return string(n.ID) == name }) {
			fmt.Fprintf(c.App.ErrWriter, "warning: --lost names %s, but there is no such node; see 'sextant node list'\n", name)
		}
	}
	return nil
}

func trustCopy(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	volume, index, err := groupArgs(c)
	if err != nil {
		return err
	}
	if err := warnAboutUnknownNodes(ctx, c, m); err != nil {
		return err
	}
	r, err := recoveryFromFlags(ctx, c, m, volume)
	if err != nil {
		return err
	}
	p, err := m.PG(ctx, volume, 0, index)
	if err != nil {
		return err
	}
	copies, name := r.QueryCopies(ctx, &p), c.String("segment")
	if name == "" {
		out := copyStates(&p, copies)
		return printResult(c, out, func(w *tabwriter.Writer) { copyStateTable(w, out) })
	}
	plan, err := r.Trust(ctx, &p, copies, name)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.App.ErrWriter, "the copy on node %s will count as complete in a few seconds, and the others once they have caught up to LSN %s\n",
		copies[plan.Best].Node, plan.Reached)
	if len(plan.Lost) > 0 {
		fmt.Fprintf(c.App.ErrWriter, "the group continues with %d of %d copies; %s\n", len(copies)-len(plan.Lost), len(copies), trustNextSteps(r))
	}
	var sum admin.TrustSummary
	sum.Add(&p, plan)
	warnAboutTrust(c.App.ErrWriter, sum, r.Volume.Name)
	admin.AwaitClosed(c.Context, sum) // queries to lost nodes may have used up the timeout of ctx
	return nil
}

// trustNextSteps returns the operator's next steps for groups that continue without their lost copies.
func trustNextSteps(r *admin.ForcedRecovery) string {
	if r.Cluster.Level >= metadata.AddCopiesLevel {
		return "clients can reconnect. Keep the lost nodes switched off. " +
			"Their copies are rebuilt automatically; 'sextant status' shows where that needs new disks"
	}
	if r.Volume.Deleting {
		return "the volume is in the trash; if you undelete it, run: sextant pg restore VOLUME --all"
	}
	return fmt.Sprintf("clients can reconnect. Rebuild the lost copies ('sextant status' shows how), then run: sextant pg restore %s --all", r.Volume.Name)
}

// warnAboutTrust prints the side effects of the recovery, such as discarded copies and possibly lost writes.
func warnAboutTrust(w io.Writer, s admin.TrustSummary, volume string) {
	list := func(nodes []string) string {
		return strings.Join(slices.Compact(slices.Sorted(slices.Values(nodes))), ", ")
	}
	if len(s.Joined) > 0 {
		fmt.Fprintf(w, "copies on %s did not count toward quorums before, but do now: keep these nodes running\n", list(s.Joined))
	}
	if len(s.Rebuilt) > 0 {
		fmt.Fprintf(w, "warning: copies on %s held a mix of old and new blocks; they were discarded, and will be rebuilt from the others\n", list(s.Rebuilt))
	}
	if len(s.AtRisk) > 0 {
		fmt.Fprintf(w, "warning: the newest acknowledged writes may be lost in %s of volume %s (first: group %v), "+
			"because every copy that had them may be lost or stale. Check the file system before you use it\n",
			block.Counted(len(s.AtRisk), "group"), volume, s.AtRisk[0])
	}
}

// trustAll forces recovery of each of a volume's protection groups that needs it, by declaring its
// best remaining copy up to date. It returns an error if any group cannot be recovered.
func trustAll(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	if err := warnAboutUnknownNodes(ctx, c, m); err != nil {
		return err
	}
	r, err := recoveryFromFlags(ctx, c, m, c.Args().First())
	if err != nil {
		return err
	}
	sum, groups, err := r.TrustGroups(ctx)
	if groups > 0 || err == nil {
		reportTrust(c.App.ErrWriter, r, sum, groups)
	}
	admin.AwaitClosed(ctx, sum)
	return err
}

// trustAllVolumes is trustAll for every volume. A failure on one volume does not stop the others.
func trustAllVolumes(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	if err := warnAboutUnknownNodes(ctx, c, m); err != nil {
		return err
	}
	volumes, err := m.Volumes(ctx)
	if err != nil {
		return err
	}
	volumes = slices.DeleteFunc(volumes, func(v metadata.Volume) bool { return v.Gone() })
	var changed []admin.TrustSummary
	var failed []error
	for _, v := range volumes {
		r, err := recoveryFromFlags(ctx, c, m, v.ID.String())
		if err == nil && r.Supported() {
			var sum admin.TrustSummary
			var groups int
			if sum, groups, err = r.TrustGroups(ctx); sum.Done > 0 {
				changed = append(changed, sum)
				fmt.Fprintf(c.App.ErrWriter, "volume %s: ", v.Name)
				reportTrust(c.App.ErrWriter, r, sum, groups)
			}
		}
		if err != nil {
			failed = append(failed, block.Wrap(block.KindOf(err), err, "volume %s", v.Name))
		}
	}
	admin.AwaitClosed(ctx, changed...)
	fmt.Fprintf(c.App.ErrWriter, "checked %s: %d changed, %d failed\n", block.Counted(len(volumes), "volume"), len(changed), len(failed))
	return errors.Join(failed...)
}

func reportTrust(w io.Writer, r *admin.ForcedRecovery, sum admin.TrustSummary, groups int) {
	if sum.Done == 0 {
		fmt.Fprintf(w, "checked %s: none changed\n", block.Counted(groups, "group"))
		return
	}
	fmt.Fprintf(w, "checked %s: %d had too few complete copies; the best copy of each will count as complete in a few seconds\n",
		block.Counted(groups, "group"), sum.Done)
	if n := sum.Reduced; n > 0 {
		fmt.Fprintf(w, "%s will continue without the lost copies; %s\n", block.Counted(n, "group"), trustNextSteps(r))
	}
	warnAboutTrust(w, sum, r.Volume.Name)
}

func copyStates(p *metadata.PGConfig, copies []wireclient.Copy) []copyStateJSON {
	out := []copyStateJSON{}
	for i := range copies {
		c := &copies[i]
		j := copyStateJSON{Node: string(c.Node), Segment: c.Segment.String(), State: "whole", SCL: c.SCL.String(), Votes: !p.Out(i)}
		if admin.PartlyRebuilt(c) {
			j.State = "rebuilding"
		}
		if c.Damaged {
			j.State = "doubted"
		}
		if !c.Here {
			j.State, j.SCL = "silent", ""
		}
		out = append(out, j)
	}
	return out
}

func copyStateTable(w *tabwriter.Writer, all []copyStateJSON) {
	terms := map[string]string{"whole": "complete", "doubted": "stale", "silent": "down"} // JSON keeps its released values
	printRow(w, "NODE", "SEGMENT", "STATE", "SCL", "VOTES")
	for _, s := range all {
		printRow(w, s.Node, s.Segment, cmp.Or(terms[s.State], s.State), orDash(s.SCL), yesNo(s.Votes))
	}
}
