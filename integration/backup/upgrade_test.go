//go:build system

package backup

import (
	"bytes"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/s3sync/objstore/dir"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

const (
	// backupRelease is the last release without backup records.
	backupRelease = "7f5571e6"
	// The client writes only to the first busySize bytes of volume v.
	busySize    = 2 * block.MiB
	upgradeSize = 8 * block.MiB
	upgradePG   = 4 * block.MiB
)

// upgrade is a cluster that starts as backupRelease. It has the attached volume v, the detached
// volume idle, and the volume lazy, an unused clone of a deleted volume.
type upgrade struct {
	*dirFixture
	program string
	initial []byte           // initial contents of all three volumes
	before  map[string]int64 // the packs that the old release uploaded
	taken   map[string]time.Time
}

func newUpgrade(t *testing.T) *upgrade {
	u := &upgrade{dirFixture: &dirFixture{fixture: &fixture{T: t}, dir: t.TempDir()}, program: filepath.Join(t.TempDir(), "sextant"), initial: make([]byte, upgradeSize), taken: map[string]time.Time{}}
	cluster.Install(t, cluster.BuildCommit(t, backupRelease), u.program)
	u.c = cluster.Start(t, cluster.Options{Binary: u.program, Gateways: 2, Extra: map[string][]string{"segment": {"--log-file-size", "8MiB"}}})
	u.run("cluster", "set", "backup="+u.dir, "backup-every=1s")
	seeds.Fill(u.initial)
	for _, name := range []string{"v", "idle", "source"} {
		u.run("volume", "create", name, "--size", upgradeSize.String(), "--pg-size", upgradePG.String())
		conn, err := stamp.Dial(t.Context(), u.c.URI(0, name))
		for at := 0; err == nil && at < len(u.initial); at += int(block.MiB) {
			err = conn.Write(u.initial[at:][:block.MiB], block.Offset(at))
		}
		if err != nil {
			t.Fatal(err)
		}
		u.run("snapshot", "create", name+"@initial")
		conn.Close()
	}
	u.run("volume", "clone", "source@initial", "lazy")
	u.run("snapshot", "delete", "source@initial")
	u.until("source is deleted", func() bool {
		_, err := u.c.Sextant(t.Context(), "volume", "delete", "source", "--now")
		return err == nil
	})
	u.w, u.before = u.writer("v", u.initial[:busySize]), u.packs()
	cluster.Install(t, cluster.Build(t), u.program)
	return u
}

// underLoad runs f while a client writes to v.
func (u *upgrade) underLoad(f func()) {
	u.Helper()
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			err := u.w.step()
			select {
			case <-stop:
			case <-time.After(50 * time.Millisecond):
				if err == nil {
					continue
				}
			}
			done <- err
			return
		}
	}()
	defer func() {
		close(stop)
		if err := <-done; err != nil {
			u.Errorf("writing: %v", err)
		}
	}()
	f()
}

func (u *upgrade) restart(daemons ...*cluster.Daemon) {
	u.Helper()
	for _, d := range daemons {
		if err := d.Stop(); err != nil {
			u.Fatal(err)
		}
		if err := d.Start(u.Context()); err != nil {
			u.Fatal(err)
		}
		u.healthy()
	}
}

// moveTo switches the client to another gateway.
func (u *upgrade) moveTo(gateway int) {
	u.Helper()
	if u.w.conn != nil {
		u.w.conn.Close()
	}
	u.gateway = gateway
	u.some(u.w, 20)
}

func (u *upgrade) mark(name string) {
	u.Helper()
	u.some(u.w, 20)
	u.run("snapshot", "create", "v@"+name)
	u.taken[name] = time.Now()
}

// verify checks every snapshot, and that nothing was uploaded again.
func (u *upgrade) verify() {
	u.Helper()
	u.run("snapshot", "create", "idle@upgraded")
	u.healthy()
	for name, at := range u.taken {
		image := u.export("v@" + name)
		if err := u.w.verify(image[:busySize], at); err != nil || !bytes.Equal(image[busySize:], u.initial[busySize:]) {
			u.Errorf("snapshot %s is wrong: %v", name, err)
		}
	}
	for _, name := range []string{"v@initial", "idle@initial", "idle@upgraded"} {
		if !bytes.Equal(u.export(name), u.initial) {
			u.Errorf("snapshot %s is wrong", name)
		}
	}
	for _, name := range []string{"v", "idle"} {
		written, unchanged := u.uploaded(name)
		u.Logf("volume %s: uploaded %d blocks that the client may have written, and %d others", name, written, unchanged)
		if unchanged > 0 || name == "v" && written == 0 {
			u.Errorf("%d unchanged blocks of volume %s were uploaded again", unchanged, name)
		}
	}
	if out, err := u.c.Sextant(u.Context(), "backup", "delete", "source"); err == nil {
		u.Errorf("the backup that a clone needs was deleted:\n%s", out)
	}
	if !bytes.Equal(u.image(u.c, "lazy"), u.initial) {
		u.Error("the clone has lost its data")
	}
}

// uploaded counts the blocks in the packs that were stored since the upgrade began, by whether they lie
// in the range that the client writes to.
func (u *upgrade) uploaded(name string) (written, unchanged block.Count) {
	u.Helper()
	all, err := view.Volumes(u.Context(), dir.New(u.dir))
	testutil.Must(u.T, err)
	reader := pack.NewReader()
	for _, at := range all {
		listed, err := at.List(u.Context(), pack.Log)
		testutil.Must(u.T, err)
		for _, l := range listed {
			p, err := at.Open(u.Context(), reader, pack.Log, l)
			testutil.Must(u.T, err)
			if _, old := u.before[filepath.Join(u.dir, string(l.Name.Key(at.Cluster, at.ID, pack.Log)))]; old || p.VolumeName != name {
				continue
			}
			for i := range p.Parts {
				table, err := p.Table(&p.Parts[i])
				if testutil.Must(u.T, err); table == nil {
					continue
				}
				for _, r := range table.Runs {
					if name == "v" && p.Parts[i].Group == 0 && (block.ByteCount(r.Block)+block.ByteCount(r.Count))*block.Size <= busySize {
						written += r.Count
					} else {
						unchanged += r.Count
					}
				}
			}
		}
	}
	return written, unchanged
}

// TestK33UpgradeAdoptsTheStore upgrades every daemon under load, and then raises the cluster
// version.
func TestK33UpgradeAdoptsTheStore(t *testing.T) {
	t.Parallel()
	u := newUpgrade(t)
	u.mark("released")
	u.underLoad(func() { u.restart(slices.Concat(u.c.Metadata, u.c.Segments, u.c.Gateways[1:])...) })
	u.moveTo(1)
	u.mark("new-gateway-old-level")
	u.underLoad(func() {
		u.restart(u.c.Gateways[0])
		u.run("cluster", "upgrade")
		u.healthy()
	})
	u.mark("session-from-old-level")
	u.moveTo(0)
	u.mark("new-session")
	u.verify()
}

// TestK31OldGatewayAtTheBackupLevel moves a volume between a released gateway and a new one.
func TestK31OldGatewayAtTheBackupLevel(t *testing.T) {
	t.Parallel()
	u := newUpgrade(t)
	u.underLoad(func() {
		u.restart(slices.Concat(u.c.Metadata, u.c.Segments, u.c.Gateways[1:])...)
		u.run("cluster", "upgrade")
	})
	for _, round := range []string{"first", "second"} {
		u.mark("old-" + round)
		u.moveTo(1)
		u.mark("new-" + round)
		u.moveTo(0)
	}
	_, err := u.c.Sextant(t.Context(), "snapshot", "create", "v,idle@set")
	if err == nil || !strings.Contains(err.Error(), "too old for snapshots of several volumes") {
		t.Errorf("a snapshot set with the old gateway returned %v, want a refusal (K56)", err)
	}
	u.mark("old-last")
	u.w.conn.Close()
	u.restart(u.c.Gateways[0])
	u.verify()
}
