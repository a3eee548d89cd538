//go:build system

package deploy

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/netns"
	"github.com/sextantdisk/sextant/internal/testutil"
)

const (
	accessKey = "TESTKEY"
	timeout   = 8 * time.Minute // of one script, which may install three machines and then wait for them
)

// testbed is the operator's workstation, with an S3 server and a network for machines. Its working
// directory has the example cluster.toml, with this network's addresses.
type testbed struct {
	*testing.T
	root, packaged, dir string
	network             *netns.Network
	workstation         *netns.Host
	machines            []*netns.Host
}

func newTestbed(t *testing.T) *testbed {
	root, err := cluster.ModuleRoot()
	testutil.Must(t, err)
	b := &testbed{T: t, root: root, packaged: t.TempDir(), dir: t.TempDir()}
	b.network, err = netns.New(1)
	testutil.Must(t, err)
	t.Cleanup(b.network.Close)
	b.workstation, err = b.network.Host("workstation", "")
	testutil.Must(t, err)
	b.run(fmt.Sprintf("cd %q && scripts/install-files %q %q", root, cluster.Build(t), b.packaged))
	b.run(fmt.Sprintf("sed 's,https://s3.example.com,http://%s,' %q/usr/share/doc/sextant/deploy/examples/cluster.toml > cluster.toml", b.workstation.Addr(), b.packaged))
	for i := range 3 {
		b.run(fmt.Sprintf("sed -i s/192.0.2.%d/%s/ cluster.toml", i+1, b.boot().Addr()))
	}
	b.run(`printf "[default]\naws_access_key_id = ` + accessKey + `\naws_secret_access_key = it's\n" > backup-credentials`)
	b.startS3()
	return b
}

// boot starts a machine on which the package is installed.
func (b *testbed) boot() *netns.Host {
	h, err := b.network.Host(fmt.Sprint("host", len(b.machines)+1), "")
	testutil.Must(b, err)
	first := exec.Command("testdata/boot", b.TempDir(), b.packaged, b.root)
	var log bytes.Buffer
	first.Stderr, first.SysProcAttr = &log, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID}
	stdin, err := first.StdinPipe()
	testutil.Must(b, err)
	stdout, err := first.StdoutPipe()
	testutil.Must(b, err)
	testutil.Must(b, h.Do(first.Start))
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		b.Fatalf("%s did not boot: %v: %s", h, first.Wait(), &log)
	}
	b.Cleanup(func() {
		if b.Failed() {
			logs, _ := b.try(on(h, "tail -n 8 /run/*.log"))
			b.Logf("%s:\n%s", h, logs)
		}
		stdin.Close()
		first.Wait()
	})
	testutil.Must(b, os.WriteFile(filepath.Join(b.dir, h.Addr().String()), []byte(strconv.Itoa(first.Process.Pid)), 0o644))
	b.machines = append(b.machines, h)
	return h
}

func (b *testbed) startS3() {
	backend := s3mem.New()
	testutil.Must(b, backend.CreateBucket("backup"))
	s3 := gofakes3.New(backend).Server()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Authorization"), accessKey) {
			s3.ServeHTTP(w, r)
		} else {
			http.Error(w, "<Error><Code>InvalidAccessKeyId</Code></Error>", http.StatusForbidden)
		}
	})}
	testutil.Must(b, b.workstation.Do(func() error {
		l, err := net.Listen("tcp4", ":9000")
		if err == nil {
			go server.Serve(l)
		}
		return err
	}))
	b.Cleanup(func() { server.Close() })
}

// on returns the command that runs script, which must have no single quotes, as root on h.
func on(h *netns.Host, script string) string {
	return fmt.Sprintf("ssh -T -- root@%s '%s'", h.Addr(), script)
}

func (b *testbed) shell(ctx context.Context, script string) *exec.Cmd {
	cache := cmp.Or(os.Getenv("SEXTANT_CACHE"), b.root+"/.cache")
	path := []string{b.packaged + "/usr/bin", b.root + "/integration/deploy/testdata", cache + "/prometheus", os.Getenv("PATH")}
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = b.dir, []string{"PATH=" + strings.Join(path, ":"), "HOME=" + b.dir, "MACHINES=" + b.dir}, testutil.Patience()
	return cmd
}

// start runs a server on the workstation until the test ends.
func (b *testbed) start(command string) {
	cmd := b.shell(b.Context(), "exec "+command)
	testutil.Must(b, b.workstation.Do(cmd.Start))
	b.Cleanup(func() { cmd.Wait() })
}

// try runs a script on the workstation, and returns its output.
func (b *testbed) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.Context()), timeout)
	defer cancel()
	var out bytes.Buffer
	cmd := b.shell(ctx, script)
	cmd.Stdout, cmd.Stderr = &out, &out
	err := b.workstation.Do(cmd.Run)
	return out.String(), err
}

// run checks that a script succeeds, and prints each of want.
func (b *testbed) run(script string, want ...string) string {
	b.Helper()
	return b.expect(true, script, want)
}

// fails checks that a script fails, and prints each of want.
func (b *testbed) fails(script string, want ...string) {
	b.Helper()
	b.expect(false, script, want)
}

func (b *testbed) expect(success bool, script string, want []string) string {
	b.Helper()
	out, err := b.try(script)
	b.Logf("$ %s\n%s", script, out)
	if (err == nil) != success {
		b.Fatalf("got error %v, want success: %v", err, success)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			b.Errorf("the output lacks %q", text)
		}
	}
	return out
}

// awaitMetric waits until a query to Prometheus returns the given value.
func (b *testbed) awaitMetric(query string, value int) {
	b.Helper()
	b.run(fmt.Sprintf("until promtool query instant http://127.0.0.1:9090 '%s' 2>&1 | grep '=> %d @'; do sleep 1; done", query, value))
}
