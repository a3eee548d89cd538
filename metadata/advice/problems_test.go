package advice

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/metadata/state"
)

// TestProblems breaks one thing in each case, and lists exactly the problems that must be reported.
// A severe problem has the prefix "!", and a planned one "~".
func TestProblems(t *testing.T) {
	down := func(st *metadata.Status, ids ...block.NodeID) {
		for i := range st.Nodes {
			if slices.Contains(ids, st.Nodes[i].ID) {
				st.Nodes[i].Up, st.Nodes[i].Silent = false, 7*time.Second
			}
		}
	}
	for name, c := range map[string]struct {
		spoil func(*metadata.Status)
		young bool
		want  []string
	}{
		"nothing":  {func(*metadata.Status) {}, false, nil},
		"one node": {func(st *metadata.Status) { down(st, "a1") }, false, []string{"placement: new groups of v are placed with copies on nodes that are down, unreachable or have failed disks: a1; they start with 5 of 6", "node a1: is down: no heartbeat for 7s"}},
		"one node, another is there": {func(st *metadata.Status) {
			down(st, "a1")
			st.Nodes = append(st.Nodes, st.Nodes[1])
			st.Nodes[6].ID = "a3"
		}, false, []string{"node a1: is down"}},
		"the only copy's node": {func(st *metadata.Status) {
			st.Nodes = st.Nodes[:1]
			st.Nodes[0].Used = block.TiB * 8 / 10
			st.Volumes[0].Volume.Quorum = metadata.Quorum{Copies: 1, Write: 1, Read: 1}
		}, false, []string{"!placement: first writes to new groups of v fail with ENOSPC: 1 copy needs 1 usable node in any zone: zone a has 0 usable nodes (a1 is too full)", "node a1: is 80% full"}},
		"two volumes": {func(st *metadata.Status) {
			down(st, "a1")
			few := volumeStatus()
			few.Volume.Name, few.Volume.Quorum = "w", metadata.Quorum{Copies: 6, Write: 6, Read: 1}
			st.Volumes = append(st.Volumes, few)
		}, false, []string{"placement: new groups of v are", "!placement: first writes to new groups of w wait", "node a1: is down"}},
		"one node, volumes need few": {func(st *metadata.Status) {
			down(st, "a1")
			st.Volumes[0].Volume.Quorum = metadata.Quorum{Copies: 3, Write: 2, Read: 2}
		}, false, []string{"node a1: is down"}},
		"one node, all groups are placed": {func(st *metadata.Status) {
			down(st, "a1")
			st.Volumes[0].Volume.PGs = 4
		}, false, []string{"node a1: is down: no heartbeat for 7s"}},
		"one node, it grows by itself": {func(st *metadata.Status) {
			down(st, "a1")
			st.Volumes[0].Volume.PGs, st.Volumes[0].Volume.MaxSize = 4, 8*block.GiB
		}, false, []string{"placement: new groups of v are placed", "node a1: is down: no heartbeat for 7s"}},
		"a node whose certificate was revoked": {func(st *metadata.Status) {
			down(st, "a1")
			st.Volumes[0].Volume.PGs = 4
			st.Nodes[0].Revoked = true
			st.Nodes[1].Revoked = true // its key was stolen, and it has a new certificate
		}, false, []string{"node a1: is down: no heartbeat for 7s, and its certificate was revoked; it has 0 segments"}},
		"a zone": {func(st *metadata.Status) { down(st, "b1", "b2") }, false, []string{"!zone b: all 2 nodes are down", "placement: new groups of v are placed with copies on nodes that are down, unreachable or have failed disks: b1, b2; they start with 4 of 6"}},
		"a zone and a node": {func(st *metadata.Status) { down(st, "a2", "b1", "b2") }, false,
			[]string{"!zone b: all 2 nodes are down", "node a2: is down", "!placement: first writes to new groups of v wait: 6 copies need"}},
		"a zone that was dropped automatically": {func(st *metadata.Status) {
			down(st, "b1", "b2")
			st.Level = state.RepairLevel
			st.Volumes[0].Reduced = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4, Own: true}, {PG: 4, Copies: 4, Own: true}}
		}, false, []string{"!zone b: all 2 nodes are down", "placement: new groups", "volume v: 1 group continues without zone b: each write needs 3 of 4", "volume v: 1 group continues without the permanently lost copies: each write needs 3 of 4"}},
		"two repair workers have died": {func(st *metadata.Status) { st.Volumes[0].DiedOver = []block.NodeID{"a1", "b2"} }, false,
			[]string{"volume v: automatic repair has stopped: the segment daemons of nodes a1 and b2 exited"}},
		"an old gateway": {func(st *metadata.Status) { st.Volumes[0].Former = true }, false, nil},
		"an old gateway, and there is a backup": {func(st *metadata.Status) { st.Volumes[0].Former, st.BackedUp = true, true }, false,
			[]string{"volume v: is not backed up: its gateway runs an older release"}},
		"an old gateway, and the volume is limited": {func(st *metadata.Status) {
			st.Volumes[0].Former, st.BackedUp, st.Volumes[0].Volume.Unsaved, st.Volumes[0].Volume.Limits.IOPS = true, true, true, 100
		}, false, []string{"volume v: its rate limits are not enforced: its gateway runs an older release"}},
		"a slow disk": {func(st *metadata.Status) {
			st.Nodes[0].Slow, st.Nodes[0].Health.Flush = true, 250*time.Millisecond
			st.Nodes[1].Slow, st.Nodes[1].State = true, metadata.NodeDraining // the operator has dealt with it
			st.Nodes = append(st.Nodes, st.Nodes[0])
			st.Nodes[6].ID, st.Nodes[6].Slow = "a3", false
		}, false, []string{"node a2: is drained", "node a1: its disk is far slower than the others in zone a, a flush takes 250ms"}},
		"a young leader": {func(st *metadata.Status) { down(st, "b1", "b2"); st.Volumes[0].Volume.Leased = false }, true, nil},
		"a certificate that ends": {func(st *metadata.Status) {
			v := &st.Volumes[0]
			v.Volume.Gateway, v.Volume.Description = "g1", "zone a"
			v.Counters = map[string]uint64{metadata.CounterCertificate: 100_000}
			st.Volumes = append(st.Volumes, *v) // both volumes have the same gateway
		}, false, []string{"gateway g1: one of its certificates (zone a) expires within 2 days"}},
		"certificates of a member and a node that end": {func(st *metadata.Status) {
			st.Members = threeMembers()
			st.Members[0].Condition.Certificate, st.Nodes[0].Certificate = 1, 30
		}, false, []string{"member m1: its cluster certificate expires today, or has expired", "node a1: its cluster certificate expires within 30 days"}},
		"a certificate that has ended": {func(st *metadata.Status) {
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterCertificate: 0}
		}, false, []string{"gateway g: one of its certificates () has expired"}},
		"a node that gives what was never written": {func(st *metadata.Status) {
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterLies + "a1": 2, metadata.CounterBackupLate: 1}
		}, false, []string{"!node a1: has answered 2 reads of volume v with blocks that were never written there"}},
		"a gateway that lacks the newest keys": {func(st *metadata.Status) {
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterKeys: 3, metadata.CounterKeysRefused: 4}
		}, false, []string{"volume v: its gateway cannot unwrap its newest keys"}},
		"a gateway that was asked, and has no keys": {func(st *metadata.Status) { st.Volumes[0].Keyless = "g2" }, false,
			[]string{"volume v: gateway g2 was asked to open it, but has none of its keys: clients cannot use it there"}},
		"a gateway that has the newest keys": {func(st *metadata.Status) {
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterKeys: 4}
		}, false, nil},
		"a backup that is late": {func(st *metadata.Status) {
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterBackupLate: 90, metadata.CounterBackupBehind: 2}
		}, false, []string{"volume v: its backup is 1m30s behind, and 2 groups must be read again"}},
		"an origin that cannot be read": {func(st *metadata.Status) {
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterOriginFails: 1}
		}, false, []string{"!volume v: some of its data is still only in the backup that it was restored from, which cannot be read"}},
		"gateways that cannot store backups": {func(st *metadata.Status) {
			st.Backups = []metadata.BackupTrouble{{Gateway: "g1", Description: "zone a", Why: "no key", Volumes: []string{"v"}}, {Gateway: "g2", Why: "no key", Volumes: []string{"v", "w"}, More: 2}, {Gateway: "g3", Why: "refused"}}
		}, false, []string{"backup: gateway g1 (zone a) and 1 more cannot store backups: no key; the latest writes may be missing from the backup of v, w, 2 more", "backup: gateway g3 cannot store backups: refused"}},
		"volumes that a new store lacks": {func(st *metadata.Status) {
			st.Backups = []metadata.BackupTrouble{{Gateway: "g1", Volumes: []string{"v"}}, {Gateway: "g2", Volumes: []string{"v", "w", "x"}, More: 2}}
		}, false, []string{"backup: the backup store may be missing 5 detached volumes: v, w, x, 2 more"}},
		"a backup that follows at a long interval": {func(st *metadata.Status) {
			st.Settings = setting.Values{setting.BackupEvery.Name: 300}
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterBackupLate: 305}
		}, false, nil},
		"a backup that follows": {func(st *metadata.Status) {
			st.Volumes[0].Counters = map[string]uint64{metadata.CounterBackupLate: 6}
		}, false, nil},
		"a young leader that has not heard of copies": {func(st *metadata.Status) { st.Nodes[0].Heard, st.Nodes[0].Segments = false, 1 }, true,
			[]string{"cluster: the metadata service has a new leader, which has not heard from all nodes yet (1 missing)"}},
		"copies that may lack something": {func(st *metadata.Status) {
			st.Nodes[0].Unsure = metadata.UnsureCopies{Doubted: 1, Lacking: 2, Comparing: 3}
		}, false, []string{"node a1: 1 copy is stale", "node a1: 2 copies lack data", "node a1: has just started: 3 copies are"}},
		"all copies are stale": {func(st *metadata.Status) { st.Volumes[0].Stuck = []block.PGIndex{7, 4} }, false,
			[]string{"!volume v: 2 groups cannot be opened, such as group 4"}},
		"no address": {func(st *metadata.Status) { st.Nodes[0].Address = "" }, false, []string{"node a1: has no address"}},
		"filling": {func(st *metadata.Status) {
			st.Nodes = append(st.Nodes, st.Nodes[0])
			st.Nodes[6].Used = block.TiB * 8 / 10
		}, false, []string{"node a1: is 80% full and takes no new"}},
		"nearly full": {func(st *metadata.Status) {
			st.Nodes = append(st.Nodes, st.Nodes[0])
			st.Nodes[6].Used, st.Nodes[6].Health.Fullness = block.TiB*85/100, metadata.NearlyFull
		}, false, []string{"!node a1: is 85% full"}},
		"being balanced": {func(st *metadata.Status) { st.Balance = metadata.Balance{Within: 5, Left: 12, Moving: 4} }, false,
			[]string{"~cluster: is rebalancing: about 12 copies left, 4 moving"}},
		"full": {func(st *metadata.Status) {
			st.Nodes = append(st.Nodes, st.Nodes[0])
			st.Nodes[6].Used, st.Nodes[6].Health = block.TiB*95/100, metadata.DiskHealth{Fullness: metadata.DiskFull, Folder: "/srv/a1"}
		}, false, []string{"!node a1: its disk at /srv/a1 is full (95% used) and refuses writes"}},
		"no space for a checkpoint": {func(st *metadata.Status) {
			st.Nodes[0].Health = metadata.DiskHealth{SpaceNeeded: 3 * block.GiB, Folder: "/srv/a1"}
		}, false, []string{"!node a1: needs 3GiB more space at /srv/a1 for checkpoints"}},
		"full of memory": {func(st *metadata.Status) {
			st.Nodes = append(st.Nodes, st.Nodes[0])
			st.Nodes[6].Used, st.Nodes[6].Health = block.TiB*5/100, metadata.DiskHealth{Fullness: metadata.DiskFull, IndexBytes: 91 * block.MiB, IndexLimit: 100 * block.MiB}
		}, false, []string{"!node a1: uses 91% of its index memory, and refuses writes"}},
		"failed": {func(st *metadata.Status) {
			st.Nodes = append(st.Nodes, st.Nodes[0])
			st.Nodes[6].ID, st.Nodes[6].Disk, st.Nodes[6].Health = "a3", block.DiskID{15: 9}, metadata.DiskHealth{Failed: "input/output error", Folder: "/srv/a1"}
		}, false, []string{"!node a3: its disk 00000000-0000-0000-0000-000000000009 at /srv/a1 has failed and is no longer used: input/output error"}},
		"copies on full disks": {func(st *metadata.Status) { st.Volumes[0] = volumeStatus(unhealthyCopies(0, metadata.Full, 2)...) }, false,
			[]string{"volume v: is degraded: 1 group with fewer than 6"}},
		"too many copies on full disks": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(append(unhealthyCopies(0, metadata.Full, 2), unhealthyCopies(0, metadata.Unreachable, 1)...)...)
		}, false, []string{"!volume v: fewer than 4 of 6 copies of 1 group have free space"}},
		"two copies lost while one of them is replaced": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(unhealthyCopies(0, metadata.Unreachable, 2)...)
			out, in := block.SegmentID{1}, block.SegmentID{2}
			st.Volumes[0].Unhealthy[0].Segment = out
			st.Volumes[0].Unhealthy = append(st.Volumes[0].Unhealthy, metadata.SegmentHealth{State: metadata.CatchingUp, Segment: in})
			st.Volumes[0].Changes = []metadata.PGChange{{Leaving: out, Joining: in}}
		}, false, []string{"volume v: is degraded: 1 group with fewer than 6"}},
		"a zone was dropped": {func(st *metadata.Status) {
			down(st, "b1", "b2")
			st.Volumes[0].Reduced = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4}, {PG: 4, Zone: "b", Copies: 4}}
		}, false, []string{"!zone b: all 2 nodes are down", "placement: new groups of v", "volume v: 2 groups continue without zone b, until an operator restores all copies: each write needs 3 of 4 copies"}},
		"one more is lost": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(append(unhealthyCopies(1, metadata.Unreachable, 1), unhealthyCopies(2, metadata.Unreachable, 1)...)...)
			st.Volumes[0].Reduced = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4}}
		}, false, []string{"volume v: 1 group continues without", "volume v: is degraded: 1 group with fewer than 6", "volume v: is degraded: 1 group with fewer than 4"}},
		"two more are lost": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(append(unhealthyCopies(1, metadata.Unreachable, 2), unhealthyCopies(2, metadata.Unreachable, 2)...)...)
			st.Volumes[0].Reduced = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4}}
		}, false, []string{"volume v: 1 group continues without", "volume v: is degraded: 1 group with fewer than 6", "!volume v: fewer than 3 of 4 copies of 1 group are reachable and up to date: writes wait"}},
		"all four are lost": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(unhealthyCopies(1, metadata.Unreachable, 4)...)
			st.Volumes[0].Reduced = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4}}
		}, false, []string{"volume v: 1 group continues without", "!volume v: no copy of 1 group can be reached"}},
		"a zone is being dropped": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(unhealthyCopies(1, metadata.Unreachable, 2)...)
			st.Volumes[0].Changes = []metadata.PGChange{{PG: 1, Zone: "b"}}
		}, false, []string{"volume v: is degraded: 1 group with fewer than 6"}},
		"maintenance": {func(st *metadata.Status) {
			down(st, "a1")
			st.Nodes[0].Maintenance = 25 * time.Minute
		}, false, []string{"~placement: ", "~node a1: is down for maintenance, for about 25m0s more"}},
		"maintenance, and another node": {func(st *metadata.Status) {
			down(st, "a1", "b1")
			st.Nodes[0].Maintenance = 25 * time.Minute
			st.Volumes[0] = volumeStatus(append(unhealthyCopies(0, metadata.Unreachable, 1), metadata.SegmentHealth{PG: 0, Node: "a1", State: metadata.Unreachable})...)
		}, false, []string{"placement: ", "~node a1: ", "node b1: is down: no heartbeat", "volume v: is degraded: 1 group with fewer than 6"}},
		"maintenance, and writes wait": {func(st *metadata.Status) {
			down(st, "a1")
			st.Nodes[0].Maintenance = 25 * time.Minute
			st.Volumes[0] = volumeStatus(slices.Repeat([]metadata.SegmentHealth{{Node: "a1", State: metadata.Unreachable}}, 3)...)
		}, false, []string{"~placement: ", "~node a1: ", "!volume v: fewer than 4 of 6"}},
		"a member is down": {func(st *metadata.Status) {
			st.Members = threeMembers()
			st.Members[2].Condition = metadata.Condition{Away: true, Silent: 12 * time.Second}
		}, false, []string{"member m3: is down: no answer for 12s; 2 of 3 members are up, and the next failure stops all metadata changes"}},
		"a member is not heard yet": {func(st *metadata.Status) {
			st.Members = threeMembers()
			st.Members[1].Condition = metadata.Condition{Away: true, Silent: time.Second}
		}, true, []string{"member m2: has not answered the new leader"}},
		"a member stands still": {func(st *metadata.Status) {
			st.Members = threeMembers()
			st.Members[1].Condition = metadata.Condition{Behind: 1, Stands: stalledAfter}
			st.Members[2].Condition = metadata.Condition{Behind: 1, Stands: stalledAfter - 1}
		}, false, []string{"member m2: is stalled: it is 1 command behind the Raft log,"}},
		"members with bad disks": {func(st *metadata.Status) {
			st.Members = threeMembers()
			st.Members[0].Condition.Free = memberMinFree - 1
			st.Members[1].Condition.LongestWrite = metadata.DiskHangs
		}, false, []string{"!member m1: has ", "member m2: its disk is slow: a write to the Raft log took 5s"}},
		"one member of three": {func(st *metadata.Status) {
			st.Members, st.MostMembers = threeMembers()[:1], 3
		}, false, []string{"metadata: has 1 member left of 3: "}},
		"two members of three": {func(st *metadata.Status) {
			st.Members, st.MostMembers = threeMembers()[:2], 3
		}, false, []string{"metadata: has 2 members left of 3: the next failure stops all metadata changes"}},
		"three members of five": {func(st *metadata.Status) {
			st.Members, st.MostMembers = threeMembers(), 5
		}, false, nil},
		"drained": {func(st *metadata.Status) {
			st.Nodes = append(st.Nodes, st.Nodes[0])
			st.Nodes[6].State = metadata.NodeDraining
		}, false, []string{"node a1: is drained"}},
		"damage": {func(st *metadata.Status) {
			st.Nodes[0].Damaged, st.Nodes[0].Health.Unmended = 3, 2
		}, false, []string{"!node a1: has 2 damaged locations on its disk at , not repaired yet (3 errors found"}},
		"damage that is mended": {func(st *metadata.Status) { st.Nodes[0].Damaged = 3 }, false, nil},
		"gateway gone":          {func(st *metadata.Status) { st.Volumes[0].Volume.Leased = false }, false, []string{"volume v: its gateway g () went down without a clean shutdown"}},
		"closed": {func(st *metadata.Status) {
			st.Volumes[0].Volume.Leased, st.Volumes[0].Volume.State = false, metadata.Closed
		}, false, nil},
		"being deleted": {func(st *metadata.Status) { st.Volumes[0].Volume.Deleting, st.Volumes[0].Volume.Leased = true, false }, false, nil},
		"two copies lost": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(unhealthyCopies(0, metadata.Unreachable, 2)...)
		}, false, []string{"volume v: is degraded: 1 group with fewer than 6 complete copies"}},
		"copies behind": {func(st *metadata.Status) { st.Volumes[0] = volumeStatus(unhealthyCopies(0, metadata.CatchingUp, 2)...) }, false, []string{"volume v: is degraded: 1 group with fewer than 6"}},
		"three copies lost": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(unhealthyCopies(0, metadata.Unreachable, 3)...)
		}, false,
			[]string{"!volume v: fewer than 4 of 6 copies of 1 group are reachable and up to date: writes wait"}},
		"two lost, one behind": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(append(unhealthyCopies(4, metadata.Unreachable, 2), unhealthyCopies(4, metadata.Lagging, 1)...)...)
		}, false, []string{"!volume v: fewer than 4 of 6"}},
		"its gateway is gone, and it had no clients": {func(st *metadata.Status) { st.Volumes[0].Volume.Leased, st.Volumes[0].Unused = false, true }, false, nil},
		"two copies lost, and it is not open": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(unhealthyCopies(0, metadata.Unreachable, 2)...)
			st.Volumes[0].Unopened = []block.PGIndex{0}
		}, false, []string{"!volume v: 1 group cannot be opened, such as group 0"}},
		"all copies lost": {func(st *metadata.Status) {
			st.Volumes[0] = volumeStatus(append(unhealthyCopies(1, metadata.Unreachable, 6), unhealthyCopies(2, metadata.Unreachable, 6)...)...)
		}, false, []string{"!volume v: no copy of 2 groups can be reached"}},
		"worst first": {func(st *metadata.Status) {
			st.Nodes[0].Address, st.Nodes[5].Health.Unmended = "", 1
		}, false, []string{"!node c2: has 1 damaged", "node a1: has no address"}},
	} {
		st := metadata.Status{Nodes: healthyNodes(), Volumes: []metadata.VolumeStatus{volumeStatus()}}
		c.spoil(&st)
		got := checkedProblems(t, st, c.young)
		if len(got) != len(c.want) {
			t.Errorf("%s: got %+v", name, got)
			continue
		}
		for _, want := range c.want {
			if !slices.ContainsFunc(got, func(p metadata.Problem) bool { return strings.HasPrefix(line(p), want) }) {
				t.Errorf("%s: %q is missing in %+v", name, want, got)
			}
		}
		for i, p := range got {
			if i > 0 && p.Severe && !got[i-1].Severe {
				t.Errorf("%s: the severe ones do not come first", name)
			}
			if p.Do == "" || p.Code == "" {
				t.Errorf("%s: %s has no advice or no code", name, line(p))
			}
		}
	}
}

// TestProblemsAdvice checks that the advice changes with what has been done, and over time.
func TestProblemsAdvice(t *testing.T) {
	advice := func(st metadata.Status) string {
		var all []string
		for _, p := range checkedProblems(t, st, false) {
			all = append(all, p.Do)
		}
		return strings.Join(all, "\n")
	}
	st := metadata.Status{Nodes: healthyNodes(), Volumes: []metadata.VolumeStatus{volumeStatus()}}
	st.Nodes[0].Up, st.Nodes[0].Silent = false, 10*time.Minute-1
	if strings.Contains(advice(st), "permanently lost, replace") {
		t.Error("a node that is down for minutes is called lost")
	}
	st.Nodes[0].Silent = 10 * time.Minute
	if !strings.Contains(advice(st), "sextant node remove "+string(st.Nodes[0].ID)) {
		t.Errorf("nothing is said of a lost node: %s", advice(st))
	}
	st.Needed = map[block.NodeID]bool{st.Nodes[0].ID: true}
	if got := advice(st); strings.Contains(got, "sextant node remove") || !strings.Contains(got, "do not declare it lost: some groups have too few") {
		t.Errorf("a node whose copies are needed: %s", got)
	}
	st.Needed = nil
	st.Volumes[0] = volumeStatus(unhealthyCopies(0, metadata.Unreachable, 2)...)
	if strings.Contains(advice(st), "sextant pg reduce") {
		t.Errorf("no zone can be dropped: %s", advice(st))
	}
	st.Volumes[0].Remedies.Reduce = []block.Zone{"a"}
	if !strings.Contains(advice(st), "sextant pg reduce v --all --zone a") {
		t.Errorf("nothing is said of a lost zone: %s", advice(st))
	}
	st = metadata.Status{Level: state.Version, Nodes: healthyNodes(), Volumes: []metadata.VolumeStatus{volumeStatus()}}
	for i := range st.Nodes {
		st.Nodes[i].Used = st.Nodes[i].Capacity
	}
	if ps := checkedProblems(t, st, false); !slices.ContainsFunc(ps, func(p metadata.Problem) bool { return strings.Contains(p.What, "fail with ENOSPC") }) {
		t.Errorf("full disks: %v", ps)
	}
	if rebalance := "sextant cluster rebalance"; strings.Contains(advice(st), rebalance) {
		t.Error("all disks are full, and copies are to move to others")
	} else if st.Nodes[0].Used = 0; !strings.Contains(advice(st), rebalance) {
		t.Errorf("one disk has room, and copies are not to move there: %s", advice(st))
	}
	st.Nodes = healthyNodes()
	st.Nodes[0].Up, st.Nodes[4].Up, st.Nodes[5].Up = false, false, false
	if got := advice(st); strings.Contains(got, "rebalance") {
		t.Errorf("a zone and a node are down, no disk is full, and copies are to move: %s", got)
	}
}

// TestChangesWaitForTheUpgrade covers clusters below state.RepairLevel, where no repair worker
// opens a volume to finish its changes. The advice must not promise one, and the problem must not
// hold up the upgrade that would resolve it.
func TestChangesWaitForTheUpgrade(t *testing.T) {
	st := metadata.Status{Nodes: healthyNodes(), Volumes: []metadata.VolumeStatus{volumeStatus()}}
	st.Volumes[0].Volume.State = metadata.Closed
	st.Volumes[0].Changes, st.Volumes[0].ChangesTotal = []metadata.PGChange{{}}, 1
	for _, level := range []uint32{state.FirstLevel, state.RepairLevel} {
		st.Level = level
		ps, upgrading := checkedProblems(t, st, false), level < state.RepairLevel
		if len(ps) != 1 || ps[0].Aside != upgrading || strings.Contains(ps[0].What, "half a minute") == upgrading {
			t.Errorf("level %d: %+v", level, ps)
		}
	}
}

// TestNodeDeclaredLostByOperator checks that a finding from before the operator declared a node lost is not
// given as the reason why nothing is happening now, and that status promises a rebuild without the
// operator only once the planner has looked for nodes to take the copies.
func TestNodeDeclaredLostByOperator(t *testing.T) {
	st := metadata.Status{Nodes: healthyNodes()}
	st.Nodes[0].Up, st.Nodes[0].GivenUp, st.Nodes[0].Segments = false, true, 3
	for want, r := range map[string]metadata.Repair{
		"check again in a few seconds":          {Node: "a1", Copies: 3, Why: "repair-after is off", Kept: true},
		"check again":                           {Node: "a2"}, // the planner has not seen a1 yet
		"no action needed; if the node returns": {Node: "a1", Copies: 3, Moving: 1},
		"no room":                               {Node: "a1", Copies: 3, Why: "no room"},
	} {
		st.Repairs = []metadata.Repair{r}
		if do := lostNode(st, st.Nodes[0]).Do; !strings.HasPrefix(do, want) {
			t.Errorf("%+v: %s", r, do)
		}
	}
}

// TestLostNodeWithDeletedVolumes checks that removing a node is not advised while that would purge
// volumes in the trash (H24).
func TestLostNodeWithDeletedVolumes(t *testing.T) {
	n := metadata.Node{ID: "a1", GivenUp: true, Segments: 3, Departed: 3}
	for n.Trashed = range 2 {
		if do := lostNode(metadata.Status{}, n).Do; strings.Contains(do, "node remove") != (n.Trashed == 0) {
			t.Errorf("%d copies of deleted volumes are left: %s", n.Trashed, do)
		}
	}
}

// TestNoCountdownWithoutRebuild checks that the advice for a node that is down has no countdown to a
// repair that cannot take place.
func TestNoCountdownWithoutRebuild(t *testing.T) {
	st := metadata.Status{Level: state.Version, Nodes: healthyNodes(), Repairs: []metadata.Repair{{Node: "a1", Kept: true, In: time.Minute, Why: "add one"}}}
	if do := lossAdvice(st, st.Nodes[0]); !strings.Contains(do, "not being rebuilt: add one") {
		t.Errorf("without a spare node: %s", do)
	}
	st.Settings, st.Repairs = setting.Values{setting.RepairAfter.Name: 0}, nil
	if do := lossAdvice(st, st.Nodes[0]); !strings.Contains(do, "repair-after is off") {
		t.Errorf("without self-repair: %s", do)
	}
}

// TestMovesDoNotDegrade checks that moving a healthy copy is not a problem while its successor is
// being built. If the leaving copy is unreachable too, the group is degraded.
func TestMovesDoNotDegrade(t *testing.T) {
	leaves, joins := block.SegmentID{1}, block.SegmentID{2}
	for state, want := range map[metadata.SegmentState]int{metadata.Streaming: 0, metadata.Unreachable: 1} {
		vs := volumeStatus(metadata.SegmentHealth{Segment: joins, State: metadata.CatchingUp})
		vs.Changes, vs.ChangesTotal = []metadata.PGChange{{Leaving: leaves, Joining: joins}}, 1
		if state != metadata.Streaming {
			vs.Unhealthy = append(vs.Unhealthy, metadata.SegmentHealth{Segment: leaves, State: state})
		}
		if all := checkedProblems(t, metadata.Status{Nodes: healthyNodes(), Members: threeMembers(), Volumes: []metadata.VolumeStatus{vs}}, false); len(all) != want {
			t.Errorf("the copy that leaves is %v: %+v", state, all)
		}
	}
}

// TestRebalanceWhereItHelps checks that a rebalance is advised only if the zone has enough space
// overall, because it moves copies only within a zone.
func TestRebalanceWhereItHelps(t *testing.T) {
	for name, c := range map[string]struct {
		used [3]int // usage of the zone's disks, in percent
		want bool
	}{
		"one of three has room":                    {[3]int{80, 80, 10}, true},
		"two of three have":                        {[3]int{80, 10, 10}, false}, // the shortage is in other zones
		"one has a little, and all are about full": {[3]int{80, 80, 70}, false},
		"none has": {[3]int{80, 80, 80}, false},
	} {
		var nodes []metadata.Node
		for i, used := range c.used {
			nodes = append(nodes, metadata.Node{ID: block.NodeID(fmt.Sprint("a", i)), Zone: "a", Capacity: block.TiB, Used: block.TiB / 100 * block.ByteCount(used), State: metadata.NodeActive, Up: true})
		}
		if got := rebalanceAdvice(nodes, metadata.DefaultQuorum) != ""; got != c.want {
			t.Errorf("%s: advised %v", name, got)
		}
	}
}

// TestFailedDiskIsRebuiltAutomatically checks that the advice mentions the automatic rebuild, so that
// the operator knows that no urgent action is needed.
func TestFailedDiskIsRebuiltAutomatically(t *testing.T) {
	st := metadata.Status{Level: state.Version, Nodes: healthyNodes(), Repairs: []metadata.Repair{{Node: "a1", Kept: true, In: 19 * time.Minute}}}
	st.Nodes[0].Segments = 1
	st.Nodes[0].Health.Failed = "input/output error"
	for given, want := range map[bool]string{false: "(sextant node replace a1), which begins automatically in 19m0s;", true: "(sextant node replace a1), which has begun;"} {
		st.Nodes[0].GivenUp = given
		if do := checkedProblems(t, st, false)[0].Do; !strings.Contains(do, want) {
			t.Errorf("declared lost %v: %s", given, do)
		}
	}
}

// TestFullDisksAdvice checks that the operator is told to add nodes if no other disk in the zone
// has room.
func TestFullDisksAdvice(t *testing.T) {
	st := metadata.Status{Nodes: healthyNodes()}
	st.Nodes[0].Used, st.Nodes[0].Health.Fullness = block.TiB*85/100, metadata.NearlyFull
	for want, r := range map[string]metadata.Repair{
		"; 2 copies are moving to other disks in its zone": {Node: "a1", Copies: 9, Moving: 2},
		"; its copies are not moving: no room":             {Node: "a1", Copies: 9, Why: "no room"},
		"":                                                 {Node: "a1", Copies: 9},
	} {
		st.Repairs = []metadata.Repair{r}
		if do := checkedProblems(t, st, false)[0].Do; !strings.HasPrefix(do, "add nodes in zone a") || !strings.HasSuffix(do, "(at 90%)"+want) {
			t.Errorf("%+v: %s", r, do)
		}
	}
}

// TestZoneIsBackExceptOneNode checks that the advice names a node that is still down, because its
// zone is not taken back without it.
func TestZoneIsBackExceptOneNode(t *testing.T) {
	for missing, do := range map[string]string{"b1": "sextant node replace b1", "": "no action needed: the dropped copies are back"} {
		st := metadata.Status{Level: state.Version, Nodes: healthyNodes(), Volumes: []metadata.VolumeStatus{volumeStatus()}}
		if st.Volumes[0].Remedies.Restore = missing == ""; missing != "" {
			st.Volumes[0].Remedies.LeftOut = []block.NodeID{block.NodeID(missing)}
		}
		for i := range st.Nodes {
			st.Nodes[i].Segments, st.Nodes[i].Up = 1, string(st.Nodes[i].ID) != missing
		}
		st.Volumes[0].Reduced = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4, Own: true}}
		if ps := reducedProblems(st, st.Volumes[0]); len(ps) != 1 || !strings.Contains(ps[0].Do, do) {
			t.Errorf("%q is missing, and what to do is %+v", missing, ps)
		}
	}
}

// TestZoneIsBackAndOthersAreLost checks that the advice is never to do nothing while writes are
// waiting.
func TestZoneIsBackAndOthersAreLost(t *testing.T) {
	for _, c := range []struct {
		lost     int
		unopened []block.PGIndex
		remedies metadata.Remedies
		do       string
	}{
		{1, nil, metadata.Remedies{Restore: true}, "no action needed: "},
		{2, nil, metadata.Remedies{Restore: true, Blocked: 1}, "sextant pg restore v --all"},
		{2, []block.PGIndex{1}, metadata.Remedies{Blocked: 1}, "too few of the others"},
		{3, nil, metadata.Remedies{Blocked: 1}, "too few of the others"},
	} {
		vs := volumeStatus(unhealthyCopies(1, metadata.Unreachable, c.lost)...)
		vs.Reduced, vs.Unopened, vs.Remedies = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4, Own: true}}, c.unopened, c.remedies
		ps := checkedProblems(t, metadata.Status{Nodes: healthyNodes(), Volumes: []metadata.VolumeStatus{vs}}, false)
		if !slices.ContainsFunc(ps, func(p metadata.Problem) bool { return strings.Contains(p.Do, c.do) }) {
			t.Errorf("%+v: what to do is %+v", c, ps)
		}
	}
}

// TestL9NoRefusedAdviceDuringAnUpgrade checks that the commands of automatic repair are not advised
// during an upgrade, when the cluster does not support them yet.
func TestL9NoRefusedAdviceDuringAnUpgrade(t *testing.T) {
	vs := volumeStatus(unhealthyCopies(0, metadata.Unreachable, 2)...)
	vs.Reduced, vs.Remedies.LeftOut = []metadata.ReducedPG{{PG: 1, Zone: "b", Copies: 4}}, []block.NodeID{"b1", "b2"}
	st := metadata.Status{Level: state.FirstLevel, Nodes: healthyNodes(), Volumes: []metadata.VolumeStatus{vs}}
	st.Nodes[0].Health.Failed = "input/output error"
	st.Nodes[2].Up, st.Nodes[3].Up, st.Nodes[4].Up, st.Nodes[4].Silent = false, false, false, time.Hour
	for _, p := range checkedProblems(t, st, false) {
		if strings.Contains(p.Do, "node replace") {
			t.Errorf("%s: %s", line(p), p.Do)
		}
	}
}

// TestDisksThatFailTogether checks that declaring copies lost is not advised if the failures appear
// to have a common cause.
func TestDisksThatFailTogether(t *testing.T) {
	for name, c := range map[string]struct {
		failed map[int]string
		advice string
	}{
		"one disk":             {map[int]string{0: "write /a/1: input/output error"}, "replace the disk: "},
		"two in their own way": {map[int]string{0: "write /a/1: input/output error", 1: "flush has not returned for 20s"}, "replace the disk: "},
		"two alike":            {map[int]string{0: "write /a/1: too many open files", 3: "open /b/7: too many open files"}, "do not declare it lost: 2 disks have failed with the same error"},
	} {
		st := metadata.Status{Nodes: healthyNodes()}
		for i, why := range c.failed {
			st.Nodes[i].Health.Failed = why
		}
		for _, p := range checkedProblems(t, st, false) {
			if !strings.HasPrefix(p.Do, c.advice) {
				t.Errorf("%s: %s: %s", name, line(p), p.Do)
			}
		}
	}
}
