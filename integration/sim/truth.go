package sim

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// The truth oracle is an operator who believes status, and takes it at its word.

const (
	// reportWithin is how soon status must stop saying healthy after a fault has begun.
	reportWithin = 10 * time.Second
	// adviceEvery is how often the operator looks, and adviceWithin how long all problems may take to end.
	adviceEvery  = 20 * time.Second
	adviceWithin = 30 * time.Minute
)

func (f *frozen) healthy() (metadata.Status, bool) {
	st := f.w.meta.leader.Report()
	return st, len(st.Problems) == 0
}

// serving reports whether the clients' gateway has the volume.
func (f *frozen) serving() bool { return !f.gateway.dead && f.gateway.epoch == f.w.meta.epoch() }

// judgeStatus compares a claim of health with the faults in force and with the disks. Every copy must be
// usable, and must have what was committed at the last call, which was reportWithin ago.
func (f *frozen) judgeStatus() {
	w, due := f.w, f.committed
	f.committed = nil
	for i := range w.oracle.groups {
		f.committed = append(f.committed, w.oracle.groups[i].tip)
	}
	if w.now-max(f.changedAt, f.gateway.began) < reportWithin || !f.serving() {
		return
	}
	if _, healthy := f.healthy(); !healthy {
		return
	}
	for _, cfg := range w.meta.groups() {
		if x := f.gateway.group[cfg.Index]; x == nil || w.now-x.made < reportWithin || cfg.Joint() {
			continue
		}
		for _, s := range cfg.Segments {
			if n := w.nodes.of(s); !f.reachable(n) {
				w.oracle.fail(int(cfg.Index), "truth: status says healthy, and the gateway cannot write to the copy of group %d on node %d", cfg.Index, n.no)
			} else if lsn := due[cfg.Index]; lsn != 0 && n.lacks(s.ID, lsn) {
				w.oracle.fail(int(cfg.Index), "truth: status says healthy, and node %d lacks %v, which was committed %v ago", n.no, lsn, reportWithin)
			}
		}
	}
}

// operate follows the advice of status until it says healthy, and then tests that claim.
func (f *frozen) operate() {
	w := f.w
	for _, t := range f.tenants {
		t.bursts = false
	}
	for round, end := 0, w.now+adviceWithin; w.oracle.violation == nil; round++ {
		st, healthy := f.healthy()
		switch {
		case w.now >= end:
			w.oracle.fail(nobody, "truth: the advice of status was followed for %v, and it still says %+v", adviceWithin, st.Problems)
		case healthy && !f.serving():
			f.repair(func(o *outage) bool { return o.atGateway }) // nobody has the volume, and the clients complain
		case healthy && w.now-f.changedAt >= reportWithin && len(f.probers) > 0:
			f.probe()
			continue
		case healthy && w.now-f.changedAt >= reportWithin:
			f.testReserve(&st)
			return
		}
		for _, p := range st.Problems {
			f.follow(p, round > 1) // commands get the first chance, under the faults
		}
		f.pass(adviceEvery)
	}
}

// probe writes to all old ranges and a new one. Status says healthy, so all of that must work.
func (f *frozen) probe() {
	f.probers[0].start()
	f.probers = f.probers[1:]
	f.expectService("status says healthy")
}

// testReserve injects as many failures as status claims to tolerate, and writes again.
func (f *frozen) testReserve(st *metadata.Status) {
	w := f.w
	reserve, known := metadata.ReserveOf(st.Volumes)
	if !known || reserve.Disks < whole.Copies-whole.Write || !reserve.Zone {
		w.oracle.fail(nobody, "truth: status says healthy, and about failures: %q", metadata.ReserveText(st))
		return
	}
	cfg := pick(w.rng, w.meta.groups()...)
	victims := nodes(w.nodesOf(cfg, cfg.Sets[0])).where(f.reachable)
	w.rng.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
	if victims = victims[:min(reserve.Disks, len(victims))]; w.rng.IntN(2) == 0 {
		victims = f.zone(w.rng.IntN(zones))
	}
	f.takeOut(victims)
	w.Count.Claims++
	f.expectService(fmt.Sprintf("status said %q, and %v failed", metadata.ReserveText(st), victims))
}

// expectService waits until every client has read and written each of its groups, eligible or not.
func (f *frozen) expectService(because string) {
	w := f.w
	from := w.now + time.Second // what was under way proves nothing
	for _, t := range f.tenants {
		for _, i := range t.groups {
			for t.active && min(t.wrote[i], t.read[i]) < from && w.oracle.violation == nil {
				if f.pass(time.Second); w.now-from > grace+t.allowance() {
					w.oracle.fail(i, "truth: %s at %v, and %v last wrote group %d at %v and read it at %v", because, from, t, i, t.wrote[i], t.read[i])
				}
			}
		}
	}
}

func (f *frozen) repair(chosen func(*outage) bool) {
	for _, o := range slices.Clone(f.outages) {
		if chosen(o) {
			f.end(o)
		}
	}
}

// The commands that the operator copies from the advice. They are matched as a person reads them.
var (
	replaceNode = regexp.MustCompile(`sextant node replace (n\d+)`)
	removeNode  = regexp.MustCompile(`sextant node remove (n\d+)`)
	reduceZone  = regexp.MustCompile(`sextant pg reduce \S+ --all --zone (z\d)`)
	restoreZone = regexp.MustCompile(`sextant pg restore \S+ --all`)
)

// follow runs the commands that a problem names, and with repairs also fixes the hardware and network
// that it points to. A fault that no problem points to stays.
func (f *frozen) follow(p metadata.Problem, repairs bool) {
	w := f.w
	if w.trace.keep {
		w.note(nobody, "status: %s: %s -> %s", p.Subject, p.What, p.Do)
	}
	if !strings.HasPrefix(p.Do, "nothing") {
		f.runCommands(p)
	}
	if !repairs {
		return
	}
	named := w.nodes.where(func(n *node) bool {
		return p.Subject == "node "+string(n.name) || p.Subject == "zone "+zoneName(n.zone)
	})
	if len(named) == 0 { // it is about the volume: the gateway's log and the list of copies say more
		f.repair(func(o *outage) bool { return o.atGateway })
		for _, cfg := range w.meta.groups() {
			named = append(named, w.nodes.where(func(n *node) bool {
				return slices.ContainsFunc(cfg.Segments, func(s metadata.Segment) bool { return s.Node == n.name })
			})...)
		}
	}
	for _, n := range named {
		f.repair(func(o *outage) bool { return slices.Contains(o.nodes, n) })
		if len(f.zone(n.zone).where(func(o *node) bool { return !o.gone })) < members/zones {
			f.addNode(n.zone)
		}
	}
}

// runCommands runs what applies of a problem's commands. Each must be accepted.
func (f *frozen) runCommands(p metadata.Problem) {
	w, ctx, leader := f.w, context.Background(), f.w.meta.leader
	check := func(command string, _ any, err error) {
		w.Count.Advised++
		if w.trace.keep {
			w.note(nobody, "the operator runs %s", command)
		}
		if err != nil {
			w.oracle.fail(nobody, "truth: status says %+v, and %s is refused: %v", p, command, err)
		}
	}
	named := func(id string) *node { return w.nodes.of(metadata.Segment{Node: block.NodeID(id)}) }
	if m := replaceNode.FindStringSubmatch(p.Do); m != nil && f.lost(named(m[1])) {
		reply, err := leader.ReplaceNodes(ctx, &pb.ReplaceNodesRequest{Nodes: m[1:]})
		check(m[0], reply, err)
	}
	if m := removeNode.FindStringSubmatch(p.Do); m != nil && named(m[1]).gone {
		reply, err := leader.SetNodeState(ctx, &pb.SetNodeStateRequest{Node: m[1], State: pb.NodeState(metadata.NodeRemoved)})
		check(m[0], reply, err)
	}
	for _, cfg := range w.meta.groups() { // --all skips the groups that have no such change to begin
		if m := reduceZone.FindStringSubmatch(p.Do); m != nil && !cfg.Joint() && !cfg.Reduced() {
			reply, err := leader.ReduceGroup(ctx, &pb.ReduceGroupRequest{Volume: "v", Pg: uint32(cfg.Index), Zone: m[1]})
			check(m[0], reply, err)
		} else if m := restoreZone.FindString(p.Do); m != "" && cfg.Reduced() && !cfg.Joint() && f.zoneIsBack(cfg) {
			reply, err := leader.RestoreGroup(ctx, &pb.RestoreGroupRequest{Volume: "v", Pg: uint32(cfg.Index)})
			check(m, reply, err)
		}
	}
}

// lost reports whether the operator agrees that a node's disk is lost. One that has failed is thrown away.
func (f *frozen) lost(n *node) bool {
	if n.failed && len(f.w.nodes) < maxNodes-1 {
		f.destroy(n)
	}
	return n.gone
}

// zoneIsBack reports whether the nodes that a group goes on without have been in order for a while.
func (f *frozen) zoneIsBack(cfg metadata.PGConfig) bool {
	for k, s := range cfg.Segments {
		if n := f.w.nodes.of(s); cfg.Out(k) && (n.gone || slices.ContainsFunc(f.outages, func(o *outage) bool { return slices.Contains(o.nodes, n) })) {
			return false
		}
	}
	return f.w.now-f.changedAt >= reportWithin
}
