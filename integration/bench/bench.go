package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
)

// Config specifies what to measure.
type Config struct {
	// Sextant is the binary to start the daemons from. Alternatively, URI names a running server
	// whose data may be overwritten. If neither is set, nbdkit is compared with itself, which shows
	// the noise between identical servers.
	Sextant, URI string
	// PeerURI names a running server to compare with. nbdkit is always a peer too.
	PeerURI string
	// Before is another build of Sextant to compare with.
	Before string
	// Ceph adds Ceph RBD to the peers. It has three copies on three machines, and otherwise six.
	Ceph bool
	// Scenarios lists some of ScenarioNames, separated by commas. By default, all run that can.
	Scenarios string
	// Jobs lists the names of the jobs to run in them, separated by commas. By default, all run.
	Jobs string
	// Dir holds the data of all servers, in a subdirectory that is removed after each scenario. It
	// must support direct I/O.
	Dir string
	// Profiles, if set, is the directory in which the daemons' CPU profiles are saved.
	Profiles string
	// Quick selects a quarter of the volume size and shorter jobs.
	Quick bool
	// Size and Runtime, if set, override the size of the volume and the length of one round of a job.
	Size    block.ByteCount
	Runtime time.Duration
	// Rounds, if set, overrides how often each job runs on each server.
	Rounds uint
	// Progress receives progress messages.
	Progress io.Writer
}

// scale sets the size and length of a run.
type scale struct {
	size    block.ByteCount
	runtime time.Duration // of one round of a job
	rounds  int           // runs of each job on each side
}

var (
	fullScale  = scale{4 * block.GiB, 5 * time.Second, 3}
	quickScale = scale{1 * block.GiB, 2 * time.Second, 1}
	cephScale  = scale{2 * block.GiB, 5 * time.Second, 3}
	// Two builds differ little, so they need more rounds. Their twelve copies share one disk.
	beforeScale = scale{1 * block.GiB, 3 * time.Second, 5}
)

// minSize is the smallest volume that has room for PostgreSQL.
const minSize = 256 * block.MiB

// adjust applies Quick, Size, Runtime and Rounds to a scale.
func (c Config) adjust(sc scale) scale {
	if c.Quick {
		sc = quickScale
	}
	return scale{cmp.Or(c.Size, sc.size), cmp.Or(c.Runtime, sc.runtime), cmp.Or(int(c.Rounds), sc.rounds)}
}

// Compare runs the scenarios one after another. If one fails, the Run holds those before it. Compare
// passes on errors from starting the servers, and returns Unavailable if an I/O operation failed.
func Compare(ctx context.Context, c Config) (Run, error) {
	switch {
	case c.Sextant != "" && c.URI != "":
		return Run{}, block.Errorf(block.Invalid, "set either a binary to start or a server's URI, not both")
	case c.Size != 0 && (c.Size < minSize || c.Size%block.MiB != 0):
		return Run{}, block.Errorf(block.Invalid, "a volume of %v is not possible: choose whole MiB, and at least %v", c.Size, minSize)
	case c.Runtime != 0 && c.Runtime < time.Millisecond:
		return Run{}, block.Errorf(block.Invalid, "a round of %v is too short: choose at least 1ms", c.Runtime)
	}
	selected, err := selectScenarios(c)
	if err != nil {
		return Run{}, err
	}
	sc := fullScale
	if c.Ceph {
		sc = cephScale
	}
	if c.Before != "" {
		sc = beforeScale
	}
	return compareAt(ctx, c, c.adjust(sc), selected)
}

func compareAt(ctx context.Context, c Config, sc scale, selected []scenario) (Run, error) {
	run := Run{Time: time.Now().UTC(), Machine: describeMachine(), Quick: c.Quick, Size: sc.size, Seconds: sc.runtime.Seconds(), Rounds: sc.rounds}
	for _, s := range selected {
		t := trial{config: c, scenario: s, scale: sc}
		t.size = s.volumeSize(min(sc.size, cmp.Or(s.maxSize, sc.size)))
		next := run
		if err := errors.Join(t.run(ctx, &next), t.undo.run()); err != nil {
			return run, fmt.Errorf("scenario %s: %w", s.name, err)
		}
		run = next
	}
	return run, nil
}

// trial is one scenario while it runs.
type trial struct {
	config Config
	scenario
	scale
	dir string
	net topology
	// servers holds our server, and then its peers.
	servers []server
	undo    cleanups
}

// run sets the scenario up, runs its jobs, and adds their results to out. The caller runs t.undo.
func (t *trial) run(ctx context.Context, out *Run) (err error) {
	if err := t.setUp(ctx); err != nil {
		return err
	}
	out.Ours = t.servers[0].name
	section := Section{Scenario: t.name, Title: t.title, Size: t.size}
	if t.serial {
		serial, err := t.profileJobs(ctx)
		out.Sections, out.Serial = append(out.Sections, section), append(out.Serial, serial...)
		return err
	}
	if len(t.servers) > 1 {
		out.Peer = t.servers[1].name
	}
	describe := func() (string, error) { return "", nil }
	if t.full {
		if describe, err = age(ctx, t.servers, t.size); err != nil {
			return err
		}
	}
	results, err := t.measureJobs(ctx)
	if err != nil {
		return err
	}
	section.Note, err = describe()
	out.Sections, out.Results = append(out.Sections, section), append(out.Results, results...)
	if err != nil {
		return err
	}
	if err := t.checkLocalDaemons(ctx); err != nil {
		return err
	}
	return t.profileDeployment(ctx)
}

// setUp starts the servers, and writes their volumes.
func (t *trial) setUp(ctx context.Context) (err error) {
	if t.dir, err = tempDir(t.config.Dir, &t.undo); err != nil {
		return err
	}
	if t.net, err = t.buildTopology(&t.undo); err != nil {
		return err
	}
	for _, start := range t.starters(ctx) {
		s, err := start()
		if err != nil {
			return err
		}
		t.undo.add(func() error { return s.stop() }) // a backup replaces stop
		fmt.Fprintf(t.config.Progress, "%s: prefill of %v: %s\n", t.name, t.size, s.name)
		fill := prefill
		if t.wrapped && s.cluster != nil {
			fill.passPercent = int(100 * t.wrappedCapacity() / t.size)
		}
		if _, err := runFio(ctx, fill, s.disk, t.size, 0); err != nil {
			return err
		}
		if t.backup && s.cluster != nil && s.name != noBackup {
			if err := beginDeployedBackup(ctx, &s); err != nil {
				return err
			}
		}
		if t.mounted {
			if s.fs, err = mountFileSystem(ctx, s.disk, t.size, &t.undo); err != nil {
				return err
			}
		}
		t.servers = append(t.servers, s)
	}
	return t.checkLocalDaemons(ctx)
}

// noBackup names the peer that differs from our server only in having no backup.
const noBackup = "no-backup"

// starters returns the functions that start our server and then its peers, nbdkit last.
func (t *trial) starters(ctx context.Context) (all []func() (server, error)) {
	sextant := func(name, binary string) {
		o := cluster.Options{Binary: binary, Certs: t.tls}
		switch {
		case t.full:
			o.Extra = map[string][]string{"segment": fullFlags(t.size)}
		case t.wrapped:
			o.Extra = map[string][]string{"segment": wrappedFlags(t.wrappedCapacity())}
		case t.serial:
			o.Extra = map[string][]string{"segment": {"--pprof"}, "nbd": {"--pprof"}}
			o.Env = []string{fmt.Sprintf("GOMAXPROCS=%d", serialProcessors)}
		}
		all = append(all, func() (server, error) {
			if t.deployed() {
				return t.deployedServer(ctx, name, o)
			}
			return sextantServer(ctx, name, o, t.dir, t.net, t.size)
		})
	}
	nbdkit := func(name string) {
		all = append(all, func() (server, error) { return nbdkitServer(ctx, name, t.dir, t.net, t.size) })
	}
	given := func(uri string) { all = append(all, func() (server, error) { return givenServer(uri), nil }) }

	c := t.config
	switch {
	case c.URI != "":
		given(c.URI)
	case c.Sextant != "":
		sextant("sextant", c.Sextant)
	default:
		nbdkit("nbdkit-too")
	}
	if t.serial {
		return all
	}
	if c.Ceph {
		all = append(all, func() (server, error) { return cephServer(ctx, t.dir, t.net, t.cephLayoutFor(t.size)) })
	}
	if c.Before != "" {
		sextant("before", c.Before)
	}
	if c.PeerURI != "" {
		given(c.PeerURI)
	}
	if t.backup {
		sextant(noBackup, c.Sextant)
	}
	if !t.deployed() {
		nbdkit("nbdkit")
	}
	return all
}

// measureJobs runs each job for several rounds. In a round, each server has a turn, and then the bare
// loops run. The server that goes first rotates.
func (t *trial) measureJobs(ctx context.Context) ([]Result, error) {
	loops, err := newBareLoops(t.dir, t.net, cmp.Or(t.copies, copies), t.size, &t.undo)
	if err != nil {
		return nil, err
	}
	got := make([]rounds, len(t.servers))
	for i := range got {
		got[i] = rounds{}
	}
	bounds := map[string][]Bound{}
	for n, j := range t.jobs {
		for round := range t.rounds {
			for turn := range t.servers {
				i := (n + round + turn) % len(t.servers)
				m, err := t.measure(ctx, j, t.servers[i])
				if err != nil {
					return nil, err
				}
				got[i][j.Name] = append(got[i][j.Name], m)
				fmt.Fprintf(t.config.Progress, "%s: %s: %s: %.0f a second\n", t.name, j.Title, t.servers[i].name, m.ops())
			}
			b, err := loops.measure(ctx, j, t.runtime/4)
			if err != nil {
				return nil, err
			}
			bounds[j.Name] = append(bounds[j.Name], b)
			fmt.Fprintf(t.config.Progress, "%s: %s: bound: %.0f a second\n", t.name, j.Title, b.ops())
		}
	}
	return compare(t.scenario, t.servers, got, bounds), nil
}

// measure runs one round of a job on one server.
func (t *trial) measure(ctx context.Context, j Job, s server) (Measure, error) {
	if err := t.net.settle(ctx); err != nil {
		return Measure{}, err
	}
	size, err := prepare(ctx, j, s, t.size)
	if err != nil {
		return Measure{}, err
	}
	if j.program != programFio {
		return s.fs.run(ctx, j, t.runtime)
	}
	m, err := runFio(ctx, j, s.disk, size, t.runtime)
	if err == nil && s.backedUp && j.writePercent() > 0 {
		err = awaitBackup(ctx, s) // or it would slow down the next server
	}
	return m, err
}
