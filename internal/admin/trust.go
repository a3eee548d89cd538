package admin

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/metadata"
)

// trustConcurrency is how many groups are queried concurrently. A query to a lost node can take seconds
// to time out.
const trustConcurrency = 32

// ForcedRecovery recovers protection groups that have too few up-to-date copies, by declaring the
// best remaining copy complete. Acknowledged writes may be lost.
type ForcedRecovery struct {
	m       *metadata.Client
	Cluster metadata.ClusterInfo
	Volume  metadata.Volume
	Lost    []string // node names
	force   bool
}

// NewForcedRecovery prepares the recovery of a volume. lost names the nodes whose copies are permanently
// lost. force accepts a copy that may need data keys that were deleted.
func NewForcedRecovery(ctx context.Context, m *metadata.Client, volume string, lost []string, force bool) (*ForcedRecovery, error) {
	v, err := m.Volume(ctx, volume)
	if err != nil {
		return nil, err
	}
	info, err := m.ClusterInfo(ctx)
	return &ForcedRecovery{m: m, Cluster: info, Volume: v, Lost: lost, force: force}, err
}

// Supported reports whether the cluster's version can recover the volume, which may be in the trash.
func (r *ForcedRecovery) Supported() bool {
	return !r.Volume.Deleting || r.Cluster.Level >= metadata.SurvivorsLevel
}

// QueryCopies asks every copy of a protection group how far its log reaches, including copies that
// no longer count toward the group's quorums (L12).
func (r *ForcedRecovery) QueryCopies(ctx context.Context, p *metadata.PGConfig) []wireclient.Copy {
	return NewComparison(r.m, r.Cluster.Cluster, r.Volume.ID, p).Stands(ctx)
}

// Plan decides how to recover a group. name, if not empty, is the copy that the operator chose,
// which must not be behind the most advanced copy. Error kinds: NotFound, Held, and any from
// metadata.PlanTrust.
func (r *ForcedRecovery) Plan(p *metadata.PGConfig, copies []wireclient.Copy, name string) (metadata.TrustPlan, error) {
	chosen := slices.IndexFunc(copies, func(c wireclient.Copy) bool { return name == string(c.Node) || name == c.Segment.String() })
	if name != "" && chosen < 0 {
		return metadata.TrustPlan{}, block.Errorf(block.NotFound, "the group has no copy %s", name)
	}
	stands := make([]metadata.CopyStand, len(copies))
	for i, c := range copies {
		switch {
		case c.Here:
			stands[i] = metadata.CopyStand{Presence: metadata.CopyPresent, Damaged: c.Damaged, Hydrating: c.Hydrating, SCL: c.SCL, Readable: c.Readable}
		case slices.Contains(r.Lost, string(c.Node)):
			stands[i].Presence = metadata.CopyLost
		case errors.Is(c.Err, block.NotFound):
			stands[i].Presence = metadata.CopyAbsent
		}
	}
	plan, err := metadata.PlanTrust(p, r.Volume.Quorum, stands, r.Cluster.Level)
	if err != nil || name == "" {
		return plan, err
	}
	switch c, best := &copies[chosen], &copies[plan.Best]; {
	case PartlyRebuilt(c):
		return plan, block.Errorf(block.Held, "the copy on node %s was being rebuilt, and holds a mix of old and new blocks: trust the copy on %s instead",
			c.Node, best.Node)
	case !c.Here || c.SCL < best.SCL:
		return plan, block.Errorf(block.Held, "the copy on node %s is at LSN %s, but the one on %s is further, at %s: trust that one instead",
			c.Node, c.SCL, best.Node, best.SCL)
	}
	plan.Best = chosen
	return plan, nil
}

// PartlyRebuilt reports whether a copy holds a mix of old and new blocks.
func PartlyRebuilt(c *wireclient.Copy) bool { return c.Hydrating || c.Readable > c.SCL }

// Trust recovers a group by declaring the named copy up to date, or the best one if name is empty.
func (r *ForcedRecovery) Trust(ctx context.Context, p *metadata.PGConfig, copies []wireclient.Copy, name string) (metadata.TrustPlan, error) {
	plan, err := r.Plan(p, copies, name)
	if err == nil && !r.force {
		err = checkDecryptable(&r.Volume, p, &copies[plan.Best])
	}
	if err != nil {
		return plan, err
	}
	return plan, r.m.ApplyTrust(ctx, r.Volume.ID, p, plan)
}

// checkDecryptable refuses to recover a group from a copy that was last written before the volume
// was re-encrypted. Such a copy may have blocks whose data keys have since been dropped (E8). Error
// kind: Held.
func checkDecryptable(v *metadata.Volume, p *metadata.PGConfig, best *wireclient.Copy) error {
	if best.SCL.Epoch() > v.KeysSince || !best.Damaged && best.SCL >= p.Reached {
		return nil
	}
	return block.Errorf(block.Held, "the best copy, on node %s, may date from before volume %s was re-encrypted. "+
		"The data keys of that time were dropped, so some blocks may be unreadable. "+
		"Bring back newer disks, or restore the volume from its backup; --force continues with what is readable", best.Node, v.Name)
}

// TrustGroups forces recovery of each protection group that needs it, from its best copy. total
// counts all of the volume's groups. If some recoveries fail, sum covers the successful ones.
func (r *ForcedRecovery) TrustGroups(ctx context.Context) (sum TrustSummary, total int, err error) {
	groups, err := r.m.AllPGs(ctx, r.Volume.ID.String(), 0)
	if err != nil {
		return sum, 0, err
	}
	plans, results := make([]metadata.TrustPlan, len(groups)), make([]error, len(groups))
	var wg sync.WaitGroup
	slots := make(chan struct{}, trustConcurrency)
	for i := range groups {
		slots <- struct{}{}
		wg.Go(func() {
			plans[i], results[i] = r.Trust(ctx, &groups[i], r.QueryCopies(ctx, &groups[i]), "")
			<-slots
		})
	}
	wg.Wait()
	failed, first := 0, error(nil)
	for i, err := range results {
		switch {
		case err == nil:
			sum.Add(&groups[i], plans[i])
		case !errors.Is(err, metadata.ErrNoTrustNeeded):
			failed++
			if first == nil {
				first = block.Wrap(block.KindOf(err), err, "group %v", groups[i].Index)
			}
		}
	}
	if failed > 0 {
		err = block.Wrap(block.KindOf(first), first, "%s cannot be recovered this way; first error", block.Counted(failed, "group"))
	}
	return sum, len(groups), err
}

// TrustSummary totals the results of forced recovery over a volume's protection groups.
type TrustSummary struct {
	Done, Reduced   int
	AtRisk          []block.PGIndex
	Joined, Rebuilt []string // node names
	closed          bool     // dropping copies or changing the voters closes the volume
}

// Add counts a recovered group.
func (s *TrustSummary) Add(p *metadata.PGConfig, plan metadata.TrustPlan) {
	s.Done++
	s.closed = s.closed || len(plan.Lost) > 0 || len(plan.Voters) > 0
	if len(plan.Lost) > 0 {
		s.Reduced++
	}
	if plan.AtRisk {
		s.AtRisk = append(s.AtRisk, p.Index)
	}
	for _, i := range plan.Joined {
		s.Joined = append(s.Joined, string(p.Segments[i].Node))
	}
	for _, i := range plan.Rebuild {
		s.Rebuilt = append(s.Rebuilt, string(p.Segments[i].Node))
	}
}

// AwaitClosed waits for one lease if any of the recoveries closed its volume. A gateway learns of that
// at its next renewal. Until then it accepts new clients, only to fail their requests.
func AwaitClosed(ctx context.Context, recoveries ...TrustSummary) {
	if slices.ContainsFunc(recoveries, func(s TrustSummary) bool { return s.closed }) {
		clock.Sleep(ctx, clock.Real(), metadata.LeaseFor)
	}
}

// NewComparison returns a comparison of all copies of a group.
func NewComparison(m *metadata.Client, cluster block.ClusterID, volume block.VolumeID, p *metadata.PGConfig) *wireclient.Comparison {
	q := &wireclient.Comparison{Clock: clock.Real(), Certs: m.Peers(), Cluster: cluster, Volume: volume, PG: p.Index}
	for _, s := range p.Segments {
		q.Copies = append(q.Copies, wireclient.Peer{Segment: s.ID, Node: s.Node, Disk: s.Disk, Address: s.Address})
	}
	return q
}
