//go:build system

package backup

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
)

const (
	// backupRelease is the last release without backup records.
	backupRelease = "7f5571e6"
	// The first busySize bytes of volume v only ever hold compressible data. The rest is random
	// and never changes, so uploading any group again shows in the size of the new packs.
	busySize    = 2 * block.MiB
	upgradeSize = 24 * block.MiB
	upgradePG   = 8 * block.MiB
)

// upgrade is a cluster that starts as backupRelease. It has the attached volume v, the detached
// volume idle, and the volume lazy, an unused clone of a deleted volume.
type upgrade struct {
	*dirStage
	program string
	initial []byte           // of all three volumes
	before  map[string]int64 // the packs that the release has stored
	taken   map[string]time.Time
}

func newUpgrade(t *testing.T) *upgrade {
	u := &upgrade{dirStage: &dirStage{stage: &stage{T: t}, dir: t.TempDir()}, program: filepath.Join(t.TempDir(), "sextant"), initial: make([]byte, upgradeSize), taken: map[string]time.Time{}}
	cluster.Install(t, cluster.BuildCommit(t, backupRelease), u.program)
	u.c = cluster.Start(t, cluster.Options{Binary: u.program, Gateways: 2, Extra: map[string][]string{"segment": {"--log-file-size", "8MiB"}}})
	u.run("cluster", "set", "backup="+u.dir, "backup-every=1s")
	rand.Read(u.initial[busySize:])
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

// moveTo has the client write through another gateway.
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

// judge checks every snapshot, and that nothing was uploaded again.
func (u *upgrade) judge() {
	u.Helper()
	u.run("snapshot", "create", "idle@upgraded")
	u.healthy()
	for name, at := range u.taken {
		image := u.export("v@" + name)
		if err := u.w.judge(image[:busySize], at); err != nil || !bytes.Equal(image[busySize:], u.initial[busySize:]) {
			u.Errorf("snapshot %s is wrong: %v", name, err)
		}
	}
	for _, name := range []string{"v@initial", "idle@initial", "idle@upgraded"} {
		if !bytes.Equal(u.export(name), u.initial) {
			u.Errorf("snapshot %s is wrong", name)
		}
	}
	// The clone may be filled at any time, and then uploads its data for the first time.
	lazy, added := u.volumeID("lazy"), int64(0)
	for path, size := range u.packs() {
		if _, old := u.before[path]; !old && filepath.Base(filepath.Dir(filepath.Dir(path))) != lazy {
			added += size
		}
	}
	u.Logf("%d writes added %d bytes of packs", len(u.w.changes), added)
	if added > int64(upgradePG/4) {
		u.Errorf("%d bytes were uploaded after the upgrade began; unchanged data was uploaded again", added)
	}
	if out, err := u.c.Sextant(u.Context(), "backup", "delete", "source"); err == nil {
		u.Errorf("the backup that a clone needs was deleted:\n%s", out)
	}
	if !bytes.Equal(u.image(u.c, "lazy"), u.initial) {
		u.Error("the clone has lost its data")
	}
}

func (u *upgrade) volumeID(name string) string {
	u.Helper()
	var v struct{ ID string }
	if err := json.Unmarshal(u.run("volume", "show", name, "--output", "json"), &v); err != nil || v.ID == "" {
		u.Fatalf("the id of volume %s: %v", name, err)
	}
	return v.ID
}

// TestK33UpgradeAdoptsTheStore upgrades every daemon under load, and then raises the level.
func TestK33UpgradeAdoptsTheStore(t *testing.T) {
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
	u.judge()
}

// TestK31OldGatewayAtTheBackupLevel moves a volume between a released gateway and a new one.
func TestK31OldGatewayAtTheBackupLevel(t *testing.T) {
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
	u.mark("old-last")
	u.w.conn.Close()
	u.restart(u.c.Gateways[0])
	u.judge()
}
