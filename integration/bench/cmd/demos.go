package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"github.com/sextantdisk/sextant/integration/cluster"
)

// A demo measures or demonstrates one property, by running tests at a larger scale than usual.
type demo struct {
	name, summary string
	options       []option
	// deps means that the tests need the Debian packages of scripts/deps.
	deps bool
	// tests holds the arguments of each go test command, separated by spaces. $name stands for an
	// option's value, ${name*1024} for 1024 times that, $root for the repository's root, and
	// $versitygw for the path of that S3 server.
	tests []string
	// each names an option with a comma-separated value. The tests run once for each element.
	each string
	// only, if set, matches the lines to print, apart from results. The tests' logs are long.
	only string
}

type option struct{ name, value, usage string }

var demos = []demo{{
	name: "attach", summary: "fail the gateway of an attached disk in every way, kill its helper, and exhaust memory, in a guest", deps: true,
	options: []option{{"rounds", "10", "number of rounds"}},
	tests: []string{
		"-tags system ./integration/vm/attach -run TestA[0-9] -timeout 60m -attach.rounds=$rounds",
		"-tags system,soak ./integration/vm/boot -timeout 20m -boot.size=1TiB",
	},
}, {
	name: "availability", summary: "time a burst at 400 Mbit/s, recovery from outages and address changes, and status; needs root and a quiet machine",
	options: []option{{"size", "1024", "MiB in the burst"}},
	tests:   []string{"-tags system,soak ./integration/torture -run ^TestAvailabilityTimes$ -timeout 30m -show.size=$size"},
}, {
	name: "backup-check", summary: "write over a failing S3 server, then restore random times, snapshots and a lost cluster",
	options: []option{{"for", "60s", "how long to write"}, {"outage", "0s", "how long the server is down"}},
	tests:   []string{"-tags system ./integration/backup -timeout 60m -backup.time=$for -backup.away=$outage -backup.versitygw=$versitygw"},
}, {
	name: "backup-cost", summary: "count the requests, bytes and memory of compaction, lazy reads, commands and an idle cluster",
	only: `requests_test\.go|cost_test\.go`,
	tests: []string{
		"./internal/backup/compactor -run TestK42 -compact.hours 48",
		"./s3sync/origin -run TestK42LazyReadsGoFirst|TestK40 -origin.mib 192",
		"./s3sync/origin -run TestK40 -origin.weeks 10",
		"./internal/backup/restore -run TestK40(ListOf|TenTimes)",
		"./internal/backup/model -run TestK30RequestsOfAnIdleCluster -model.idle 24h",
	},
}, {
	name: "clean", summary: "measure write amplification in a log store that is 80 % live, on the disk of $SEXTANT_BENCH_DIR",
	options: []option{
		{"size", "2048", "MiB in the store"},
		{"file", "0", "MiB in a log file; 0 picks the usual size, for about 512 files (80 files raise write amplification by half)"},
		{"factor", "10", "how many times the store is overwritten"},
	},
	tests: []string{"./logstore -run TestCleaningShow -timeout 60m -clean.size=$size -clean.file=$file -clean.factor=$factor"},
}, {
	name: "growth", summary: "fill a file system in a guest while its volume grows automatically from 1 GiB, once a minute", deps: true,
	options: []option{{"gib", "8", "final size in GiB"}},
	tests:   []string{"-tags system,soak ./integration/vm/attach -run TestH22 -timeout 60m -grow.to=$gib"},
}, {
	name: "hydrate", summary: "time the catch-up after a short outage, a long outage and a lost disk, compared with cp; needs 50 GB",
	options: []option{
		{"outage", "60s", "how long the daemon is down"}, {"size", "3072", "MiB of data"}, {"ratio", "0.5", "lowest accepted fraction of cp's speed"},
	},
	tests: []string{"-tags system ./integration -run TestHydrationSpeed -timeout 30m -hydrate.away=$outage -hydrate.size=$size -hydrate.ratio=$ratio"},
}, {
	name: "index", summary: "measure the memory of an evicted index, and random reads with a tenth of the index cached; needs 6 GB",
	options: []option{{"cold", "1024", "GiB whose index is measured"}, {"gib", "128", "GiB whose index is read"}, {"turns", "7", "number of repetitions"}},
	tests: []string{
		"./logstore -run TestColdIndexMemory -timeout 30m -cold.gib=$cold",
		"-tags system,soak ./integration -run TestPagedReadSpeed -timeout 30m -paged.gib=$gib -paged.turns=$turns",
	},
}, {
	name: "open", summary: "time the opening of log stores of 10, 20 and 50 GiB; needs 70 GB",
	tests: []string{"./logstore -run=^$ -bench OpenTimes -benchtime 1x -timeout 20m -open.gib 10,20,50"},
}, {
	name: "outage", summary: "take five of nine machines down: nothing is rebuilt, and status explains why",
	options: []option{{"for", "15m", "how long they are down"}},
	tests:   []string{"-tags system,soak ./integration -run TestH6FiveOfNine -timeout 60m -silent.for=$for"},
}, {
	name: "record-restart", summary: "record a rolling restart in deploy/prometheus, as a test that no alert fires", deps: true,
	tests: []string{"-tags system,soak ./integration -run TestH8RestartsMoveNothing -timeout 30m -restart.record=$root/deploy/prometheus/tests-restart.yml"},
}, {
	name: "repair", summary: "lose one of nine nodes, with and without clients, and time the rebuild",
	options: []option{{"for", "20s", "how long to measure writes"}, {"size", "2048", "MiB of data"}},
	tests: []string{
		"-tags system,soak ./integration -run TestRebuildSpeed|TestH2ClientPreempts -parallel 1 -timeout 30m" +
			" -repair.for=$for -repair.size=$size -repair.group=64 -repair.judge -idle.size=$size -idle.judge",
	},
}, {
	name: "replace", summary: "compare writes at queue depth 32 with and without a segment being replaced",
	options: []option{{"for", "20s", "duration of each measurement"}, {"turns", "3", "number of repetitions"}, {"size", "512", "MiB of data"}},
	tests:   []string{"-tags system ./integration -run TestLatencyDuringReplacement -timeout 30m -replace.for=$for -replace.turns=$turns -replace.size=$size -replace.judge"},
}, {
	name: "restore", summary: "time a clone, and the first read of restored volumes of 10 GiB and 10 TiB at 30 ms a request",
	only: `first_read_test\.go|backup_test\.go`,
	tests: []string{
		"./s3sync/origin -run TestFirstRead -origin.groups 1 -origin.gib 10 -origin.answer 30ms",
		"./s3sync/origin -run TestFirstRead -origin.groups 1024 -origin.gib 10 -origin.answer 30ms",
		"-tags system ./integration/backup -run TestK15 -backup.clones 9",
	},
}, {
	name: "security", summary: "check which clients are admitted, and that neither links nor stolen disks reveal data", deps: true,
	options: []option{{"gib", "1", "GiB of text on the encrypted volume"}},
	only:    `^ +\w+_test\.go`,
	tests: []string{
		"-tags system ./cli -run ^TestScripts$/^(tls|certs|certs_data|allow|encrypt)$",
		"-tags system ./integration/conformance -run TLS$",
		"-tags system ./integration -run ^Test(C8|C9|E1|E4) -parallel 1 -timeout 60m -secret.size=${gib*1024}",
		"./volume ./internal/crypt -run ^Test(E2|E6)",
		"-tags system ./integration/vm/attach -run ^TestA14 -timeout 20m",
	},
}, {
	name: "takeover", summary: "kill a gateway under load, and time how long another takes to serve the volume",
	options: []option{{"groups", "1000", "protection groups in the larger volume"}},
	tests:   []string{"-tags system ./integration -run TestTakeoverAfterKill -timeout 20m -takeover.groups 1,$groups -takeover.within 1s"},
}, {
	name: "upgrade", summary: "restart every daemon in turn while fio writes and verifies; repeat as an upgrade from each release", deps: true,
	options: []option{{"size", "512", "MiB of data"}, {"from", ",e4c845d,7f5571e6", "commits to upgrade from; an empty element is a plain restart"}},
	each:    "from",
	tests:   []string{"-tags system,soak ./integration -run TestH8RestartsMoveNothing -timeout 30m -restart.size=$size -restart.from=$from"},
}}

func listDemos(w io.Writer) {
	for _, d := range demos {
		fmt.Fprintf(w, "  %-15s %s\n", d.name, d.summary)
	}
}

// run parses the demo's options from args and runs its tests. It stops at the first failure.
func (d *demo) run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet(d.name, flag.ExitOnError)
	dryRun := flags.Bool("dry-run", false, "only print the commands")
	for _, o := range d.options {
		flags.String(o.name, o.value, o.usage)
	}
	if err := flags.Parse(args); err != nil || flags.NArg() > 0 {
		return fmt.Errorf("%s takes only options: see %[1]s --help", d.name)
	}
	root, err := cluster.ModuleRoot()
	if err != nil {
		return err
	}
	values := map[string]string{"root": root, "versitygw": "versitygw"}
	flags.VisitAll(func(f *flag.Flag) { values[f.Name] = f.Value.String() })
	if !*dryRun {
		if err := d.prepare(ctx, root, values); err != nil {
			return err
		}
	}
	commands, err := d.commands(values)
	if err != nil {
		return err
	}
	for _, args := range commands {
		fmt.Println("go", strings.Join(args, " "))
		if *dryRun {
			continue
		}
		if err := d.runTest(command(ctx, root, "go", args...)); err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
	}
	return nil
}

// prepare installs the programs that the demo needs, and adds the path of versitygw to values.
func (d *demo) prepare(ctx context.Context, root string, values map[string]string) error {
	if d.deps {
		if err := command(ctx, root, "scripts/deps").Run(); err != nil {
			return fmt.Errorf("scripts/deps: %w", err)
		}
	}
	if strings.Contains(strings.Join(d.tests, " "), "$versitygw") {
		path, err := command(ctx, root, "scripts/tool", "versitygw").Output()
		if err != nil {
			return fmt.Errorf("building versitygw: %w", err)
		}
		values["versitygw"] = strings.TrimSpace(string(path))
	}
	return nil
}

var placeholder = regexp.MustCompile(`\$([a-z]+)|\$\{([a-z]+)\*1024\}`)

// commands returns the arguments of the demo's go commands, with values filled in.
func (d *demo) commands(values map[string]string) (all [][]string, err error) {
	values = maps.Clone(values)
	expand := func(match string) string {
		m := placeholder.FindStringSubmatch(match)
		if m[1] != "" {
			return values[m[1]]
		}
		n, convErr := strconv.Atoi(values[m[2]])
		if convErr != nil {
			err = fmt.Errorf("--%s must be a whole number, not %q", m[2], values[m[2]])
		}
		return strconv.Itoa(n * 1024)
	}
	for element := range strings.SplitSeq(values[d.each], ",") {
		values[d.each] = element
		for _, test := range d.tests {
			args := []string{"test", "-vet=off", "-count=1", "-v"}
			for field := range strings.FieldsSeq(test) {
				args = append(args, placeholder.ReplaceAllStringFunc(field, expand))
			}
			all = append(all, args)
		}
	}
	return all, err
}

// runTest runs go test, and prints its results and the log lines that the demo wants.
func (d *demo) runTest(cmd *exec.Cmd) error {
	wanted := regexp.MustCompile(`^\s*--- |^(ok|FAIL|panic)\b|` + d.only)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	for lines := bufio.NewReader(out); ; {
		line, err := lines.ReadString('\n')
		if wanted.MatchString(line) && !strings.HasPrefix(line, "=== ") {
			fmt.Print(line)
		}
		if err != nil {
			return cmd.Wait()
		}
	}
}

func command(ctx context.Context, dir, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append([]string{"GOFLAGS=-trimpath"}, os.Environ()...) // the Makefile's default, for a shared build cache
	return cmd
}
