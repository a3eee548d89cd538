//go:build system

package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clusterplan"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

// smallCluster has a volume v, and a client that checks everything that it reads from it.
type smallCluster struct {
	*cluster.Cluster
	t       *testing.T
	m       *metadata.Client
	sextant func(args ...string) string
	tester  *stamp.Tester
}

// smallPatience bounds each step of a test on a smallCluster. It outlasts the wait after a canceled growth.
const smallPatience = 8 * time.Minute

// startSmall starts a cluster whose client uses the first size bytes of v.
func startSmall(t *testing.T, o cluster.Options, size block.ByteCount) *smallCluster {
	s := &smallCluster{Cluster: cluster.Start(t, o), t: t}
	s.sextant, s.m = operator(t, s.Cluster)
	var err error
	s.tester, err = stamp.New(stamp.Config{URI: s.URI(0, "v"), Blocks: int(size / block.Size), Connections: 1, Depth: 2, MaxBlocks: 2, Pace: 40, Seed: 1})
	testutil.Must(s.t, err)
	return s
}

// fill writes the first size bytes of v.
func (s *smallCluster) fill(size block.ByteCount) {
	const blocks = 64
	conn := dial(s.t, s.URI(0, "v"))
	defer conn.Close()
	for at := stamp.Number(0); at < stamp.Number(size/block.Size); at += blocks {
		testutil.Must(s.t, s.tester.WriteOn(conn, at, blocks))
	}
}

// underLoad runs step while the client reads and writes. No request may fail.
func (s *smallCluster) underLoad(name string, step func()) {
	s.t.Helper()
	ctx, cancel := context.WithCancel(s.t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer cancel()
	load.Go(func() {
		if err := s.tester.Run(ctx); err != nil {
			s.t.Errorf("%s: %v", name, err)
		}
	})
	writes := func() {
		before := s.tester.Counts().Writes
		await(s.t, smallPatience, name+": writes succeed", func() bool { return s.tester.Counts().Writes > before+10 })
	}
	writes()
	step()
	writes()
	s.t.Logf("%s: %+v", name, s.tester.Counts())
}

func (s *smallCluster) verify() {
	s.t.Helper()
	testutil.Must(s.t, s.tester.Verify(s.t.Context()))
	testutil.Must(s.t, s.tester.Err())
	if c := s.tester.Counts(); c.Refused+c.Unknown > 0 {
		s.t.Errorf("requests have failed: %+v", c)
	}
}

func (s *smallCluster) status() *metadata.Status {
	st, err := s.m.Status(s.t.Context())
	testutil.Must(s.t, err)
	return &st
}

func (s *smallCluster) reports(code metadata.ProblemCode) bool {
	return slices.ContainsFunc(s.status().Problems, func(p metadata.Problem) bool { return p.Code == code })
}

// awaitCopies waits until every group of v has that many complete copies, and no change.
func (s *smallCluster) awaitCopies(copies int) {
	s.t.Helper()
	defer func() {
		if s.t.Failed() {
			s.t.Log(s.sextant("status"))
		}
	}()
	await(s.t, smallPatience, fmt.Sprintf("all groups have %d complete copies", copies), func() bool {
		pgs, err := s.m.AllPGs(s.t.Context(), "v", 0)
		standing := s.status().Volumes[0].Standing
		return err == nil && standing != nil && standing.Lacking == 0 &&
			!slices.ContainsFunc(pgs, func(p metadata.PGConfig) bool { return p.Joint() || len(p.Sets[0]) != copies })
	})
}

// loseDisk destroys the i-th disk, and returns its node once that counts as down.
func (s *smallCluster) loseDisk(i int) string {
	d := s.Segments[i]
	node := d.Addr("node")
	d.Kill()
	wipe(s.t, s.Cluster, d)
	await(s.t, smallPatience, "the node is down", func() bool {
		return slices.ContainsFunc(s.status().Nodes, func(n metadata.Node) bool { return string(n.ID) == node && !n.Up })
	})
	return node
}

// addDisks gives each zone its second disk.
func (s *smallCluster) addDisks() {
	for _, d := range s.Segments[3:] {
		mustStart(s.t, d)
	}
}

func (s *smallCluster) growToSix() {
	s.sextant("volume", "set", "v", "--copies", "6", "--wait", "--timeout", smallPatience.String())
}

// plan plans three machines with one disk each, and applies the plan's setting as cluster deploy does.
func (s *smallCluster) plan() {
	var text strings.Builder
	for i := 1; i <= 3; i++ {
		fmt.Fprintf(&text, "[[machine]]\nname = 'host%d'\naddress = '192.0.2.%[1]d'\nzone = 'z%[1]d'\ndisks = { d%[1]d = '/srv/disk' }\n", i)
	}
	file, hosts := filepath.Join(s.t.TempDir(), "cluster.toml"), filepath.Join(s.t.TempDir(), "hosts")
	testutil.Must(s.t, os.WriteFile(file, []byte(text.String()), 0o600))
	s.sextant("cluster", "plan", file, "--out", hosts)
	plan, err := clusterplan.Load(hosts)
	testutil.Must(s.t, err)
	s.sextant("cluster", "set", fmt.Sprintf("default-copies=%d", plan.CopiesFor(s.status())))
}

// reboot restarts the daemons of the i-th machine.
func (s *smallCluster) reboot(i int) {
	node, daemons := s.Segments[i].Addr("node"), []*cluster.Daemon{s.Metadata[i], s.Segments[i], s.Gateways[i]}
	s.sextant("node", "maintenance", node, "--wait")
	for _, d := range slices.Backward(daemons) {
		testutil.Must(s.t, d.Stop())
	}
	for _, d := range daemons {
		mustStart(s.t, d)
	}
	s.sextant("node", "maintenance", node, "--end")
	s.awaitCopies(3)
}

// TestThreeMachinesWithOneDiskEach follows the manual through the life of the smallest cluster.
func TestThreeMachinesWithOneDiskEach(t *testing.T) {
	t.Parallel()
	const data = 100 * block.MiB
	disks := map[string][]string{"segment": {"--log-file-size", "1MiB"}}
	for i, capacity := range []string{"128MiB", "128MiB", "128MiB", "256MiB", "256MiB", "256MiB"} {
		disks[fmt.Sprintf("segment-%d", i)] = []string{"--capacity", capacity}
	}
	s := startSmall(t, cluster.Options{Segments: 3, Later: 3, Metadata: 3, Gateways: 3, Extra: disks}, data)
	s.plan()
	s.sextant("volume", "create", "v", "--size", "20GiB") // the second group is written last
	s.fill(data)
	await(t, smallPatience, "the disks are 82 % full", func() bool {
		return !slices.ContainsFunc(s.status().Nodes, func(n metadata.Node) bool { return n.Used < n.Capacity/100*82 })
	})
	for i := range 3 {
		s.tester.SetURI(s.URI((i+1)%3, "v"))
		s.underLoad("reboot a machine", func() { s.reboot(i) })
	}
	s.underLoad("replace a disk", func() {
		lost := s.loseDisk(1)
		mustStart(t, s.Segments[1])
		s.sextant("node", "replace", lost, "--wait", "--timeout", smallPatience.String())
		s.sextant("node", "remove", lost)
		s.awaitCopies(3)
	})
	_, err := s.Sextant(t.Context(), "volume", "set", "v", "--copies", "6")
	wantRefusal(t, err, "no room for a second copy")
	s.underLoad("add disks and copies", func() {
		s.addDisks()
		s.growToSix()
		s.awaitCopies(6)
	})
	conn := dial(t, s.URI(0, "v"))
	await(t, smallPatience, "a new group fits on the old disks", func() bool { return conn.Write(make([]byte, block.Size), 10<<30) == nil })
	s.awaitCopies(6)
	s.underLoad("lose two disks", func() {
		s.loseDisk(0)
		s.loseDisk(4)
	})
	s.verify()
}

// startWithGroups starts three disks with a full volume of three copies. Three more can be started.
func startWithGroups(t *testing.T, groups block.ByteCount, o cluster.Options) *smallCluster {
	const size = 16 * block.MiB
	o.Segments, o.Later, o.Extra = 3, 3, map[string][]string{"segment": {"--log-file-size", "8MiB", "--capacity", "1GiB"}}
	s := startSmall(t, o, size)
	s.sextant("volume", "create", "v", "--size", size.String(), "--pg-size", (size / groups).String(), "--copies", "3")
	s.fill(size)
	return s
}

// The first copy is rebuilt under a gateway, and the second while the volume is detached.
func TestH41EachNewDiskAddsACompleteCopy(t *testing.T) {
	t.Parallel()
	s := startWithGroups(t, 4, cluster.Options{})
	s.sextant("status", "--wait", "healthy")
	lost := []string{s.loseDisk(0), s.loseDisk(1)}
	s.sextant("pg", "trust", "--all-volumes", "--lost", strings.Join(lost, ","))
	if !s.reports(metadata.ProblemVolumeOneCopy) || s.reports(metadata.ProblemNodeRebuilt) {
		t.Errorf("one copy is left:\n%s", s.sextant("status"))
	}
	testutil.Must(s.t, s.Gateways[0].Restart(t.Context()))
	s.underLoad("first new disk", func() {
		mustStart(t, s.Segments[0])
		await(t, smallPatience, "a node's copies are rebuilt", func() bool { return s.reports(metadata.ProblemNodeRebuilt) })
		s.awaitCopies(2)
	})
	testutil.Must(s.t, s.Gateways[0].Stop())
	mustStart(t, s.Segments[1])
	s.awaitCopies(3)
	for _, node := range lost {
		s.sextant("node", "remove", node)
	}
	s.sextant("status", "--wait", "healthy")
	s.loseDisk(2) // only the rebuilt copies are left
	mustStart(t, s.Gateways[0])
	s.verify()
}

func TestH42GrowthUnderLoad(t *testing.T) {
	t.Parallel()
	s := startWithGroups(t, 4, cluster.Options{})
	s.addDisks()
	s.underLoad("growth", func() {
		s.growToSix()
		s.sextant("status", "--wait", "healthy")
	})
	s.verify()
}

// Each kind of daemon is killed while copies are being added.
func TestH42GrowthSurvivesKills(t *testing.T) {
	t.Parallel()
	s := startWithGroups(t, 16, cluster.Options{})
	s.addDisks()
	kill := func(d *cluster.Daemon) {
		await(t, smallPatience, "a group grows, or all have", func() bool {
			v := s.status().Volumes[0]
			return v.ChangesTotal > 0 || v.Volume.ShortGroups == 0
		})
		d.Kill()
		mustStart(t, d)
	}
	testutil.Must(s.t, s.tester.WriteOn(dial(t, s.URI(0, "v")), 0, 1)) // the gateway keeps the volume open
	s.sextant("volume", "set", "v", "--copies", "6")
	kill(s.Gateways[0])
	s.tester.ServerDied()
	s.underLoad("kills", func() {
		kill(s.Segments[3])
		kill(s.Segments[0])
		kill(s.Metadata[0])
		s.growToSix()
		s.awaitCopies(6)
		s.loseDisk(1)
		s.loseDisk(2)
	})
	s.verify()
}

// Released segment daemons take part in growth. A released gateway prevents it, but can use the result.
func TestH42GrowthBesideReleasedDaemons(t *testing.T) {
	t.Parallel()
	released := cluster.BuildCommit(t, "v0.3.0")
	s := startWithGroups(t, 4, cluster.Options{Gateways: 2, Binaries: map[string]string{"nbd-0": released, "segment-0": released, "segment-4": released}})
	s.addDisks()
	s.underLoad("released gateway", func() {
		_, err := s.Sextant(t.Context(), "volume", "set", "v", "--copies", "6")
		wantRefusal(t, err, "is too old to add copies")
	})
	s.tester.SetURI(s.URI(1, "v"))
	s.underLoad("current gateway", s.growToSix)
	s.tester.SetURI(s.URI(0, "v"))
	s.verify()
}
