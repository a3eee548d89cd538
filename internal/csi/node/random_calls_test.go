//go:build system

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"github.com/sextantdisk/sextant/attach"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// TestRandomCalls makes calls in any order, repeats them, and crashes the plugin in them, while the
// node is fenced and rebooted. A model predicts each status, the mounts, and the data that pods see.
func TestRandomCalls(t *testing.T) {
	for _, seed := range seeds.For(t, 1, 1) {
		t.Logf("to repeat this run, set SEXTANT_SEED=%d", seed)
		randomCalls(t, seed)
	}
}

func randomCalls(t *testing.T, seed uint64) {
	for i := range 9 {
		fs := []fileSystem{ext4, xfs, rawBlock}[i%3]
		t.Run(string(fs), func(t *testing.T) {
			m := &model{kubelet: newKubelet(t, fs), fs: fs, rand: rand.New(rand.NewPCG(seed, uint64(i))), pods: map[string]bool{}, holder: true}
			m.devices.admit = func(string) error {
				if !m.holder {
					return block.Held
				}
				return nil
			}
			for range 200 {
				m.step()
				m.checkMounts()
				m.checkData()
			}
		})
	}
}

// model is the expected state of a node.
type model struct {
	*kubelet
	fs   fileSystem
	rand *rand.Rand

	holder bool // the node may attach the volume
	staged bool
	fenced bool            // since it was staged
	pods   map[string]bool // whether each published pod is read-only
	data   string          // the last acknowledged write
}

func (m *model) step() {
	pod, readOnly := []string{"a", "b"}[m.rand.IntN(2)], m.rand.IntN(3) == 0
	switch n := m.rand.IntN(24); {
	case n < 3:
		m.call("stage", m.stage, m.expectStage())
	case n < 6:
		m.call("unstage", m.unstage, m.expectUnstage())
	case n < 11:
		m.call(fmt.Sprint("publish ", pod, " ", readOnly), func() error { return m.publish(pod, readOnly) }, m.expectPublish(pod, readOnly))
	case n < 16:
		delete(m.pods, pod)
		m.call("unpublish "+pod, func() error { return m.unpublish(pod) }, codes.OK)
		if _, err := os.Lstat(m.path(pod)); !errors.Is(err, os.ErrNotExist) {
			m.t.Fatalf("the target remains: %v", err)
		}
	case n < 18:
		m.grow(pod)
	case n < 19 && len(m.pods) == 0: // the kubelet gives up on a call whose outcome it does not know
		m.crashIn(func() error { return m.publish(pod, readOnly) })
		m.call("undo a publish", func() error { return cmp.Or(m.unpublish(pod), m.unstage()) }, m.expectUnstage())
	case n < 22:
		m.holder = true
	case n < 23:
		m.t.Log("fence")
		m.holder = false
		m.cutOff()
	default:
		m.reboot()
	}
}

func (m *model) expectStage() codes.Code {
	if m.fenced && m.expectUnstage() != codes.OK || !m.holder {
		return codes.FailedPrecondition
	}
	m.staged = true
	return codes.OK
}

func (m *model) expectUnstage() codes.Code {
	if len(m.pods) > 0 {
		return codes.FailedPrecondition
	}
	m.staged, m.fenced = false, false
	return codes.OK
}

func (m *model) expectPublish(pod string, readOnly bool) codes.Code {
	if code := m.expectStage(); code != codes.OK {
		return code
	}
	if was, ok := m.pods[pod]; ok && was != readOnly {
		return codes.AlreadyExists
	}
	if m.fs == rawBlock && slices.Contains(slices.Collect(maps.Values(m.pods)), !readOnly) {
		return codes.FailedPrecondition
	}
	m.pods[pod] = readOnly
	return codes.OK
}

func (m *model) grow(pod string) {
	if m.fs != ext4 { // that takes CAP_SYS_RESOURCE, which build machines may lack; a guest tests it
		m.size += 16 * block.MiB
	}
	_, published := m.pods[pod]
	want := codes.OK
	switch {
	case !m.staged, !published && m.fs != rawBlock:
		want = codes.NotFound
	case m.fenced:
		want = codes.FailedPrecondition
	}
	m.call("expand "+pod, func() error { return m.expand(pod) }, want)
	usage, err := m.stats(pod)
	overhead := map[fileSystem]block.ByteCount{ext4: 8 * block.MiB, xfs: 72 * block.MiB}[m.fs]
	if (err == nil) != (published && !m.fenced) || err == nil && usage[0].Total < int64(m.size-overhead) {
		m.t.Fatalf("a volume of %v has %v, %v", m.size, usage, err)
	}
}

// cutOff makes the device fail, and loses what the file system has not written yet.
func (m *model) cutOff() {
	if m.staged && !m.fenced && m.fs != rawBlock {
		m.shutDown()
	}
	m.fenced, m.devices.fenced["v"] = m.staged, m.staged
}

// reboot removes the mounts and the device, and leaves the mount points.
func (m *model) reboot() {
	m.t.Log("reboot")
	m.cutOff()
	for _, name := range []string{"a", "b", "staging"} {
		unix.Unmount(m.path(name), 0)
	}
	if d, _ := m.devices.Find("v"); d != nil {
		testutil.Must(m.t, errors.Join(d.setReadOnly(false), m.devices.Detach("v")))
	}
	clear(m.pods)
	m.staged, m.fenced = false, false
}

// call makes a call until it has finished once or twice.
func (m *model) call(name string, f func() error, want codes.Code) {
	m.t.Log(name)
	for range m.rand.IntN(3) {
		m.crashIn(f)
	}
	for range 1 + m.rand.IntN(2) {
		wantStatus(m.t, f(), want, "")
	}
}

// crashIn makes a call to a plugin that crashes at a random step, and then starts a new plugin.
func (m *model) crashIn(f func() error) {
	c := &crasher{Devices: m.devices, steps: m.rand.IntN(12)}
	m.plugin = New("n", c, discard)
	m.plugin.run = func(program string, args ...string) error {
		return c.around(func() error { return runProgram(program, args...) })
	}
	defer func() {
		if r := recover(); r != nil && r != c {
			panic(r)
		}
		m.plugin = New("n", m.devices, discard)
	}()
	f()
}

// crasher panics just before or after one of the plugin's actions.
type crasher struct {
	Devices
	steps int
}

func (c *crasher) around(action func() error) error {
	step := func() {
		if c.steps--; c.steps < 0 {
			panic(c)
		}
	}
	step()
	defer step()
	return action()
}

func (c *crasher) Attach(ctx context.Context, volume string) error {
	return c.around(func() error { return c.Devices.Attach(ctx, volume) })
}

func (c *crasher) Detach(volume string) error {
	return c.around(func() error { return c.Devices.Detach(volume) })
}

func (m *model) checkMounts() {
	want := slices.Sorted(maps.Keys(m.pods))
	if m.staged && m.fs != rawBlock {
		want = append(want, "staging")
	}
	table, err := attach.Mounts()
	testutil.Must(m.t, err)
	var got []string
	for _, each := range table {
		if filepath.Base(filepath.Dir(each.Folder)) == "the kubelet" {
			got = append(got, filepath.Base(each.Folder))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) || (len(m.devices.open) > 0) != m.staged {
		m.t.Fatalf("mounts %v and %d devices, want %v and staged=%v", got, len(m.devices.open), want, m.staged)
	}
}

// checkData checks that every pod reads the last write, and can write unless it is read-only.
func (m *model) checkData() {
	if m.fenced {
		return
	}
	for _, pod := range slices.Sorted(maps.Keys(m.pods)) {
		path := m.path(pod)
		if m.fs != rawBlock {
			path += "/file"
		}
		got := make([]byte, len(m.data))
		f, err := os.Open(path)
		if err == nil {
			_, err = f.Read(got)
			f.Close()
		}
		if string(got) != m.data {
			m.t.Fatalf("pod %s reads %q, %v; want %q", pod, got, err, m.data)
		}
		next := fmt.Sprintf("%016x", m.rand.Uint64())
		f, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o600)
		if err == nil {
			_, err = f.WriteString(next)
			f.Close()
		}
		if (err != nil) != m.pods[pod] {
			m.t.Fatalf("pod %s, read-only=%v, writes: %v", pod, m.pods[pod], err)
		}
		if err == nil {
			m.data = next
		}
	}
}
