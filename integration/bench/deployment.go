package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
)

// deployment describes a cluster on three machines, with one disk for each copy. Ceph always has three
// copies there.
type deployment struct {
	copies, groups int
	// backup adds a backup, and the same build without one as a peer.
	backup bool
}

// deployedJobs warm up briefly, because librbd connects to an OSD only at its first request.
var deployedJobs = warmedUp(250*time.Millisecond,
	jobsNamed("randwrite-qd1", "randwrite-qd32", "randread-qd1", "randread-qd32", "randrw-qd16", "write-1m-qd8", "read-1m-qd8"))

// deployedScenarios returns the scenarios on three machines.
func deployedScenarios() []scenario {
	all := []scenario{
		{name: "three", title: "three copies"},
		{name: "three-tls", title: "three copies, TLS", tls: true},
		{name: "three-backup", title: "three copies, TLS, backup", tls: true, deployment: deployment{backup: true}},
	}
	for _, s := range all {
		s.name, s.groups = s.name+"-200", 200
		all = append(all, s)
	}
	all = append(all,
		scenario{name: "three-fs", title: "three copies, TLS, ext4", tls: true, mounted: true, jobs: fileJobs},
		scenario{name: "three-full", title: fmt.Sprintf("three copies, TLS, disks %d %% full", fullPercent), tls: true, full: true},
		scenario{name: "six", title: "six copies", deployment: deployment{copies: copies}},
	)
	for i := range all {
		s := &all[i]
		s.copies, s.groups = cmp.Or(s.copies, zones), cmp.Or(s.groups, 4)
		s.title = fmt.Sprintf("Three machines, %s, %d groups", s.title, s.groups)
		s.network, s.maxSize, s.wrapped = threeMachines, block.GiB, !s.full
		if s.jobs == nil {
			s.jobs = deployedJobs
		}
	}
	return all
}

func (d deployment) deployed() bool { return d.groups > 0 }

// volumeSize rounds size down, so that each group has the same number of whole MiB.
func (d deployment) volumeSize(size block.ByteCount) block.ByteCount {
	return size - size%(block.ByteCount(max(d.groups, 1))*block.MiB)
}

// deployedServer starts Sextant on the three machines. An idle client keeps the volume open, as an
// attached disk does. Otherwise each round would include the recovery of all groups.
func (t *trial) deployedServer(ctx context.Context, name string, o cluster.Options) (server, error) {
	sockets, err := tempDir("/run", &t.undo) // a socket's path must be short
	if err != nil {
		return server{}, err
	}
	// The namespaces share a file system, so only the first machine's daemons may know the directory.
	// Older builds ignore the variable, but would refuse the flag.
	env := []string{"SEXTANT_LOCAL_SOCKETS=" + sockets}
	o.DaemonEnv = map[string][]string{"nbd-0": env}
	for i := 0; i < t.copies; i += zones {
		o.DaemonEnv[fmt.Sprintf("segment-%d", i)] = env
	}
	o.Segments = t.copies
	pprof := []string{"--pprof", "--http", "127.0.0.1:0"} // with TLS, profiles are served only on loopback
	o.Extra = map[string][]string{"segment": append(o.Extra["segment"], pprof...), "nbd": pprof}
	s, err := sextantServer(ctx, name, o, t.dir, t.net, t.size,
		"--copies", strconv.Itoa(t.copies), "--pg-size", (t.size / block.ByteCount(t.groups)).String())
	if err != nil {
		return server{}, err
	}
	stop := s.stop
	idle, _, err := greet.Go(ctx, greet.Address("unix:"+s.cluster.Socket(0)), volumeName)
	if err != nil {
		return server{}, errors.Join(err, stop())
	}
	s.stop, s.attached = func() error { return errors.Join(idle.Close(), stop()) }, true
	return s, nil
}

// beginDeployedBackup turns on a server's backup to a directory in memory. It uploads every second, so
// that the work for a short round falls into that round.
func beginDeployedBackup(ctx context.Context, s *server) error {
	store, err := newMemoryStore()
	if err != nil {
		return err
	}
	stop := s.stop
	s.stop, s.backedUp = func() error { return errors.Join(stop(), os.RemoveAll(store)) }, true
	return beginBackup(ctx, *s, store, "backup-every=1s")
}

// checkLocalDaemons checks that our gateway skips TLS for exactly the daemons of its own machine.
func (t *trial) checkLocalDaemons(ctx context.Context) error {
	if !t.deployed() || !t.tls {
		return nil
	}
	v, err := t.servers[0].cluster.Gateways[0].Metrics(ctx, "sextant_local_daemons")
	if err != nil {
		return err
	}
	if want := t.copies / zones; int(v[0]) != want {
		return block.Errorf(block.Mismatch, "the gateway reaches %.0f daemons through Unix sockets, but its machine has %d", v[0], want)
	}
	return nil
}

// profileDeployment saves our server's CPU profiles for one more round of each fio job.
func (t *trial) profileDeployment(ctx context.Context) error {
	if !t.deployed() || t.mounted || t.config.Profiles == "" {
		return nil
	}
	for _, j := range t.jobs {
		if _, err := t.profileJob(ctx, j, wholeSeconds(t.runtime)); err != nil {
			return err
		}
	}
	return nil
}
