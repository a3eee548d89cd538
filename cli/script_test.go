package cli_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"go.uber.org/goleak"

	"github.com/sextantdisk/sextant/cli"
	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/internal/ports"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// leakCheckedMain runs the tests and then checks for leaked goroutines.
type leakCheckedMain struct{ m *testing.M }

func (c leakCheckedMain) Run() int {
	status := c.m.Run()
	if status != 0 {
		return status
	}
	if err := goleak.Find(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// stallTimeout replaces product timeouts that are not the subject of a test. It outlasts a stall of a
// busy machine, but not the 10 s that an admin command may take.
const stallTimeout = 6 * time.Second

// steadyLeaderVariable gives a script's metadata members an election timeout of stallTimeout.
const steadyLeaderVariable = "SCRIPT_STEADY_LEADER"

// TestMain makes the test binary act as the sextant command in scripts.
func TestMain(m *testing.M) {
	cli.CheckOutputs()
	cli.SetProbeTimeout(stallTimeout)
	if os.Getenv(steadyLeaderVariable) != "" {
		cli.SetElectionTimeout(stallTimeout)
	}
	testscript.Main(leakCheckedMain{m}, map[string]func(){
		"sudo": runInForeground,
		"tini": runInForeground,
		"sextant": func() {
			run := func() int { return cli.Main("v-test", os.Args, os.Stdout, os.Stderr) }
			if os.Getenv(terminalVariable) != "" {
				os.Exit(onTerminal(run))
			}
			if os.Getenv("TEST_UNDO_NOHUP") != "" { // the tests may have inherited an ignored SIGHUP
				signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
			}
			status := run()
			if os.Getenv(drainVariable) != "" {
				drainTerminal()
			}
			os.Exit(status)
		},
	})
}

// eventualTimeout bounds the command "eventually" and the start of a daemon.
var eventualTimeout = testutil.Patience()

// posixTools are the only programs besides sextant that scripts in the default tier can run.
var posixTools = []string{"cat", "chmod", "cp", "grep", "ls", "mkdir", "mv", "rm", "sed", "sh", "tr"}

// scripts returns the scripts of this test tier, and the directories in which they find programs.
func scripts(t *testing.T) (files []string, path string) {
	files, err := filepath.Glob("testdata/script/*.txtar")
	testutil.Must(t, err)
	if testutil.System {
		more, err := filepath.Glob("testdata/script/system/*.txtar")
		testutil.Must(t, err)
		return append(files, more...), os.Getenv("PATH")
	}
	path = t.TempDir()
	for _, name := range append([]string{"sextant"}, posixTools...) {
		program, err := exec.LookPath(name)
		testutil.Must(t, err)
		testutil.Must(t, os.Symlink(program, filepath.Join(path, name)))
	}
	return files, path
}

func certificates(t *testing.T) (dir string) {
	dir = t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	ca := certstest.NewCA(t, "ours")
	ca.Server(at("server"))
	ca.Server(at("ending"), func(c *x509.Certificate) { c.NotBefore, c.NotAfter = time.Now(), time.Now().AddDate(0, 0, 20) })
	ca.Client(at("client"))
	ca.Client(at("expired"), certstest.Expired)
	ca.Revoke(at("server"), ca.Client(at("revoked")))
	other := certstest.NewCA(t, "theirs")
	other.Server(at("foreign"))
	other.Client(at("foreign"))
	return dir
}

type daemonsKey struct{}

// daemons tracks the daemons that one script has started.
type daemons struct {
	binary, dir string
	byName      map[string]*cluster.Daemon
}

func daemonsOf(ts *testscript.TestScript) *daemons { return ts.Value(daemonsKey{}).(*daemons) }

func startDaemon(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 1 {
		ts.Fatalf("usage: daemon NAME [ARGS...]")
	}
	ds, name := daemonsOf(ts), args[0]
	d := ds.byName[name]
	if d == nil {
		d = cluster.NewDaemon(cluster.Spec{
			Name: name, Binary: ds.binary, LogPath: filepath.Join(ds.dir, name+".log"),
			Args: func(func(string) string) []string { return withLongerHold(withReservedPorts(ts, args[1:])) },
			Dir:  ds.dir, Env: scriptEnv(ts, steadyLeaderVariable, "SEXTANT_METADATA", "SEXTANT_ZONE",
				"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_EC2_METADATA_DISABLED"),
		})
		ds.byName[name] = d
		ts.Defer(func() {
			if err := d.Stop(); err != nil {
				ts.Logf("%v", err)
			}
			d.Kill()
		})
	}
	ctx, cancel := timeoutContext(eventualTimeout)
	defer cancel()
	ts.Check(d.Start(ctx))
	for _, key := range []string{"listen", "raft", "http", "nbd", "socket", "metadata", "node", "volume", "console"} {
		ts.Setenv(name+"_"+key, d.Addr(key))
	}
}

// withReservedPorts replaces each 127.0.0.1:0 in args with a reserved port. Other daemons in the
// script then reach only this daemon or its successor there, never another test's.
func withReservedPorts(ts *testscript.TestScript, args []string) []string {
	args = slices.Clone(args)
	for i, a := range args {
		if a == "127.0.0.1:0" {
			args[i] = reservePort(ts)
		}
	}
	return args
}

// withLongerHold raises --hold 1s to stallTimeout. A script shortens the I/O timeout for a request that
// must fail, but the timeout also applies to the requests that must succeed.
func withLongerHold(args []string) []string {
	if i := slices.Index(args, "--hold") + 1; i > 0 && i < len(args) && args[i] == "1s" {
		args[i] = stallTimeout.String()
	}
	return args
}

func reservePort(ts *testscript.TestScript) string {
	at, err := ports.Reserve()
	ts.Check(err)
	return at.String()
}

func reservePorts(ts *testscript.TestScript, neg bool, names []string) {
	if neg || len(names) == 0 {
		ts.Fatalf("usage: port NAME...")
	}
	for _, name := range names {
		ts.Setenv(name, reservePort(ts))
	}
}

// scriptEnv returns NAME=VALUE for each of the named variables that the script has set.
func scriptEnv(ts *testscript.TestScript, names ...string) (env []string) {
	for _, name := range names {
		if v := ts.Getenv(name); v != "" {
			env = append(env, name+"="+v)
		}
	}
	return env
}

func daemonOf(ts *testscript.TestScript, neg bool, args []string) *cluster.Daemon {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: stop-daemon NAME")
	}
	d := daemonsOf(ts).byName[args[0]]
	if d == nil {
		ts.Fatalf("no daemon is named %s", args[0])
	}
	return d
}

func stopDaemon(ts *testscript.TestScript, neg bool, args []string) {
	d := daemonOf(ts, neg, args)
	if d.Pid() == 0 {
		ts.Fatalf("%s has already exited", d.Name())
	}
	ts.Check(d.Stop())
}

func killDaemon(ts *testscript.TestScript, neg bool, args []string) { daemonOf(ts, neg, args).Kill() }

func exitStatus(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: status N COMMAND...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			ts.Fatalf("%v", err)
		}
		got = exit.ExitCode()
	}
	if got != want {
		ts.Fatalf("exit status %d, want %d", got, want)
	}
}

func eventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: eventually REGEXP COMMAND...")
	}
	want, err := regexp.Compile("(?s)" + args[0])
	ts.Check(err)
	for end := time.Now().Add(eventualTimeout); ; {
		_ = ts.Exec(args[1], args[2:]...)
		if want.MatchString(ts.ReadFile("stdout")) || want.MatchString(ts.ReadFile("stderr")) {
			return
		}
		if time.Now().After(end) {
			ts.Fatalf("no output of %s has matched %s for %v", strings.Join(args[1:], " "), want, eventualTimeout)
		}
		<-time.After(50 * time.Millisecond)
	}
}

func timeoutContext(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

// assertJSON implements the script command json. See TestScripts.
func assertJSON(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 1 || len(args) > 2 {
		ts.Fatalf("usage: json PATH [VALUE]")
	}
	dec := json.NewDecoder(bytes.NewReader([]byte(ts.ReadFile("stdout"))))
	dec.UseNumber()
	var v any
	if err := dec.Decode(&v); err != nil {
		ts.Fatalf("standard output is not JSON: %v", err)
	}
	got, err := jsonAt(v, args[0])
	matches := err == nil && (len(args) == 1 || got == args[1])
	if matches == neg {
		ts.Fatalf("%s is %q (%v)", args[0], got, err)
	}
}

// jsonAt returns the value at path in v as text. Objects and lists are formatted as JSON.
func jsonAt(v any, path string) (string, error) {
	for _, step := range strings.Split(path, ".") {
		switch x := v.(type) {
		case map[string]any:
			next, ok := x[step]
			if !ok {
				return "", fmt.Errorf("no field %s", step)
			}
			v = next
		case []any:
			if step == "len" {
				v = json.Number(strconv.Itoa(len(x)))
				continue
			}
			i, err := strconv.Atoi(step)
			if err != nil || i < 0 || i >= len(x) {
				return "", fmt.Errorf("no element %s in a list of %d", step, len(x))
			}
			v = x[i]
		default:
			return "", fmt.Errorf("nothing below %v at %s", v, step)
		}
	}
	if s, ok := v.(string); ok {
		return s, nil
	}
	raw, err := json.Marshal(v)
	return string(raw), err
}
