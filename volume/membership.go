package volume

import (
	"slices"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/volume/pg"
	"github.com/sextantdisk/sextant/volume/quorum"
)

// membership holds a group's members and their links, as decided by the metadata service. It is
// immutable: a membership change creates a new one. The slices are indexed by member number.
// Free numbers have a nil link.
type membership struct {
	cfg     metadata.PGConfig
	quorum  *quorum.Config
	members []metadata.Segment
	links   []*link
	// readOrder lists the member numbers in the order of preference for reads. See orderForReads.
	readOrder []quorum.Member
}

// newMembership returns the membership for cfg. before is the previous quorum configuration, and of
// holds the volume's quorum sizes.
func newMembership(p *Pool, of metadata.Quorum, before *quorum.Config, cfg metadata.PGConfig) (*membership, error) {
	d := quorum.Decided{Epoch: cfg.Membership}
	for _, s := range cfg.Segments {
		d.Segments = append(d.Segments, s.ID)
		d.Hydrated = append(d.Hydrated, s.Hydrated)
	}
	for _, set := range cfg.Sets {
		q := of.Of(len(set))
		d.Sets = append(d.Sets, quorum.DecidedSet{At: set, Write: q.Write, Read: q.Read})
	}
	q, err := before.Adopt(d)
	if err != nil {
		return nil, err
	}
	r := &membership{cfg: cfg, quorum: q, members: make([]metadata.Segment, len(q.Segments)), links: make([]*link, len(q.Segments))}
	for m, id := range q.Segments {
		for _, s := range cfg.Segments {
			if s.ID == id {
				r.members[m] = s
				r.links[m] = p.link(Daemon{Node: s.Node, Disk: s.Disk, Address: s.Address})
			}
		}
	}
	r.readOrder = r.orderForReads(p.cfg.Zone)
	return r, nil
}

// member returns the number of the member that uses link l, or -1.
func (ms *membership) member(l *link) quorum.Member { return quorum.Member(slices.Index(ms.links, l)) }

// quorumUp reports whether there are connections to a write quorum.
func (ms *membership) quorumUp() bool {
	var up quorum.Votes
	for i, l := range ms.links {
		if l != nil && l.out.Load() != nil {
			up = up.Add(quorum.Member(i))
		}
	}
	return ms.quorum.Writes(up)
}

// same reports whether member number m is the same segment in both memberships.
func (ms *membership) same(other *membership, m int) bool {
	return m < len(ms.members) && m < len(other.members) && ms.members[m].ID == other.members[m].ID
}

// reconfigure switches the group to a new configuration, if the machine can accept it now. It
// passes the configuration to the machine, attaches the links of new segments and detaches those of
// removed segments.
func (g *group) reconfigure(b *outbox, cfg metadata.PGConfig) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	before := g.membership.Load()
	if g.mu.gone || cfg.Membership < before.cfg.Membership {
		return nil
	}
	next, err := newMembership(g.v.cfg.Pool, g.v.info.Quorum, before.quorum, cfg)
	if err != nil {
		return block.Wrap(block.KindOf(err), err, "volume %s, group %v", g.v.info.Name, g.index)
	}
	g.mu.machine.SettleFor(cfg.Reached, cfg.GivenUp)
	if !g.mu.machine.MayReconfigure(next.quorum) {
		return nil // the next lease renewal reports it again
	}
	g.membership.Store(next)
	g.stepLocked(b, pg.Input{Kind: pg.Reconfigure, Config: next.quorum})
	for m, l := range before.links {
		if l != nil && !next.same(before, m) {
			l.detach(g.mu.tags[m])
		}
	}
	for m, l := range next.links {
		if l != nil && !before.same(next, m) {
			g.attachMemberLocked(b, quorum.Member(m), l)
		}
	}
	if cfg.Membership > before.cfg.Membership {
		g.v.log.Info("the group's membership changed", "pg", uint32(g.index), "membership", uint32(cfg.Membership), "sets", next.quorum.String())
	}
	return nil
}

// attachMemberLocked attaches member m to its link, and tells the machine if the link is up.
func (g *group) attachMemberLocked(b *outbox, m quorum.Member, l *link) {
	if int(m) == len(g.mu.tags) {
		g.mu.tags = append(g.mu.tags, 0)
	}
	g.mu.tags[m] = l.attach(g, m)
	if l.out.Load() != nil && g.v.encryptor.supportedBy(l) {
		g.stepLocked(b, pg.Input{Kind: pg.Up, Member: m})
	}
}
