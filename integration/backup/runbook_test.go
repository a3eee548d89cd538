//go:build system

package backup

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/backup/catalog"
	backupstore "github.com/sextantdisk/sextant/internal/backup/store"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/seeds"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
)

// The manual's public keys.
const (
	gatewayHolder     = "age1qx…"
	recoveryHolder    = "age1v4…"
	newGatewayHolder  = "age1zk…"
	newRecoveryHolder = "age1n7…"
)

const storyVolumeSize = 16 * block.MiB

// TestRunbooks runs every command of the recovery runbooks, on encrypted stores.
func TestRunbooks(t *testing.T) {
	t.Parallel()
	m := readManual(t, "standby", "ransomware", "disaster-recovery", "backup-encryption")
	stories := map[string]func(*story){"failovers": (*story).threeFailovers, "lost cluster": (*story).lostCluster, "ransomware": (*story).ransomware}
	var finished atomic.Int32
	t.Cleanup(func() {
		if int(finished.Load()) == len(stories) {
			m.checkAllRan(t)
		}
	})
	for name, run := range stories {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(newStory(t, m))
			finished.Add(1)
		})
	}
}

// story follows some volumes from site to site, and knows what they must contain.
type story struct {
	*testing.T
	manual    manual
	home      string
	recovery  string // the public key of recovery.key
	volumes   map[string][]byte
	snapshots map[string][]byte // by VOLUME@NAME
	writes    int
}

func newStory(t *testing.T, m manual) *story {
	return &story{T: t, manual: m, home: t.TempDir(), volumes: map[string][]byte{}, snapshots: map[string][]byte{}}
}

func prefixAt(server, prefix string) string {
	return "s3://" + bucket + "/" + prefix + "?endpoint=http://" + server
}

// primary starts a cluster with an encrypted backup and four volumes. db is itself encrypted. No client
// attaches archive or empty before the story's end.
func (w *story) primary(address string) *terminal {
	s := newTerminal(w.T, w.manual, w.home)
	p := s.open("backup-encryption: Start an encrypted backup", examples{"s3://bucket/new": address})
	s.examples[gatewayHolder] = s.next(p, gatewayKeyFile)
	w.recovery = s.next(p, "recovery.key")
	s.examples[recoveryHolder] = w.recovery
	s.finish(p)
	s.env = []string{"SEXTANT_WITH=recovery.key"}

	s.create("db", "--encrypt", s.examples[gatewayHolder], "--encrypt", w.recovery)
	s.create("wal")
	s.create("empty")
	for _, name := range []string{"db", "wal", "empty", "archive"} {
		w.volumes[name] = make([]byte, storyVolumeSize)
	}
	seeds.Fill(w.volumes["archive"][:block.MiB])
	must(w.T, os.WriteFile(filepath.Join(w.home, "archive.img"), w.volumes["archive"], 0o600))
	s.sextant("volume", "import", "archive.img", "archive", "--copies", "3", "--pg-size", "16MiB")
	w.snapshot(s, "imported", "archive")
	w.work(s, "first")
	return s
}

// newCluster starts an empty cluster, whose gateway has its own key.
func (w *story) newCluster() *terminal {
	s := newTerminal(w.T, w.manual, w.home)
	s.holder = s.sextant("key", "make", "--out", s.examples[gatewayKeyFile])
	s.examples[newGatewayHolder] = s.holder
	return s
}

// write changes a range that overlaps half of the previous one, and detaches the volumes.
func (w *story) write(s *terminal, volumes ...string) {
	w.writes++
	for _, name := range volumes {
		at := block.ByteCount(w.writes) * 32 * block.KiB
		data := w.volumes[name][at:][:64*block.KiB]
		seeds.Fill(data)
		conn, err := stamp.Dial(w.Context(), s.c.URI(0, name))
		must(w.T, err)
		must(w.T, conn.Write(data, block.Offset(at)))
		conn.Close()
	}
	s.awaitClosed(volumes...)
}

func (w *story) snapshot(s *terminal, name string, volumes ...string) {
	s.sextant("snapshot", "create", strings.Join(volumes, ",")+"@"+name)
	for _, v := range volumes {
		w.snapshots[v+"@"+name] = slices.Clone(w.volumes[v])
	}
}

// work writes before and after a snapshot set.
func (w *story) work(s *terminal, snapshot string) {
	w.write(s, "db", "wal")
	w.snapshot(s, snapshot, "db", "wal")
	w.write(s, "db")
}

// compareFile checks and removes the exported db.img.
func (w *story) compareFile(what string, want []byte) {
	w.Helper()
	file := filepath.Join(w.home, "db.img")
	if readFile(w.T, file) != string(want) {
		w.Errorf("the export of %s has the wrong data", what)
	}
	must(w.T, os.Remove(file))
}

func (w *story) compareExports(s *terminal, want map[string][]byte, flags ...string) {
	w.Helper()
	for name, data := range want {
		s.sextant(append([]string{"backup", "export", name, "--to", "db.img"}, flags...)...)
		w.compareFile(name, data)
	}
}

func (w *story) compareVolumes(s *terminal, names ...string) {
	w.Helper()
	for _, name := range names {
		if !bytes.Equal(s.image(s.c, name), w.volumes[name]) {
			w.Errorf("volume %s has the wrong data", name)
		}
	}
	s.awaitClosed(names...)
}

func (w *story) compareAllVolumes(s *terminal) {
	w.Helper()
	w.compareVolumes(s, "db", "wal", "archive", "empty")
}

func (s *terminal) clusterID() block.ClusterID {
	info, err := s.meta.ClusterInfo(s.Context())
	must(s.T, err)
	return info.Cluster
}

// awaitBackup waits until the cluster's store has all its writes and settings.
func (s *terminal) awaitBackup() {
	s.Helper()
	own, err := backupstore.ForDaemon(s.meta, "the test", []string{filepath.Join(s.home, "recovery.key")}).Find(s.Context(), "", backupstore.NoRetry)
	must(s.T, err)
	s.until("the catalog is stored", func() bool { _, err := catalog.Read(s.Context(), own, s.clusterID()); return err == nil })
	scratch := s.TempDir()
	s.until("the backup is complete", func() bool {
		return s.try(s.program, "backup", "copy", own.String(), scratch, "--final", "--with", "recovery.key").status == 0
	})
}

func (s *terminal) copyMetric(name string) float64 {
	values, err := s.copier.Metrics(s.Context(), "sextant_backup_copy_"+name)
	must(s.T, err)
	return values[0]
}

// awaitCopy waits until the lag says that the copy has the source's present state.
func (s *terminal) awaitCopy() {
	s.Helper()
	began := time.Now()
	s.until("the copy catches up", func() bool {
		waited, lag := time.Since(began), s.copyMetric("lag_seconds")
		return lag < waited.Seconds()
	})
}

func (w *story) setUpCopy(primary, standby *terminal, from, to string) {
	standby.writeCopyConfig(from, to)
	p := primary.open("standby: Set up the copier", examples{newGatewayHolder: standby.holder})
	standby.next(p, "systemctl enable")
	standby.next(p, "export")
	primary.next(p, "backup key add", "--if-not-exists") // a former primary's key is still a holder
	primary.next(p, "volume key add", "--if-not-exists")
}

// takeOver runs the steps that all failovers share, and checks the result.
func (w *story) takeOver(s *terminal, p *steps, flags ...string) {
	s.next(p, "cluster set")
	s.next(p, "restore-cluster", flags...)
	w.compareVolumes(s, "db", "wal")
	s.finish(p)
	for name := range w.volumes {
		s.until(name+" has fetched its data", func() bool { return !s.volume(name).Origin.Needed() })
	}
	w.compareExports(s, w.snapshots)
}

const disasterSection = "standby: Fail over after a disaster"

func (w *story) disaster(primary, standby *terminal, flags ...string) {
	primary.awaitBackup()
	primary.c.KillAll()
	p := standby.open(disasterSection, nil)
	standby.next(p, "systemctl disable")
	standby.next(p, "backup copy")
	w.takeOver(standby, p, flags...)
}

func (w *story) plannedFailover(primary, standby *terminal) {
	standby.awaitCopy()
	p := standby.open("standby: Fail over without losing writes", examples{"192.0.2.1": primary.c.MetadataAddrs()})
	standby.next(p, "--verify")
	w.write(primary, "wal")
	standby.finish(p)
	must(w.T, primary.c.Gateways[0].Stop())
	w.takeOver(standby, &steps{w.manual[disasterSection][2:]}, "--cluster", primary.clusterID().String())
}

// redirectCopy checks that the copy notices a change of store, and points it at the new one.
func (w *story) redirectCopy(primary, standby *terminal, from, to string) {
	primary.awaitBackup()
	standby.until("the copy reports that its source is abandoned", func() bool { return standby.copyMetric("problems") > 0 })
	standby.writeCopyConfig(from, to)
	standby.finish(standby.open("standby: After a change of store", nil))
	standby.awaitCopy()
}

// replaceRecoveryKey leaves the new key in recovery.key, which the copy reads, and the old one in old.key.
func (w *story) replaceRecoveryKey(primary, standby *terminal) {
	p := primary.open("backup-encryption: Replace the recovery key", examples{recoveryHolder: w.recovery})
	w.recovery = primary.next(p, "key make")
	primary.examples[newRecoveryHolder] = w.recovery
	primary.next(p, "backup key add")
	primary.next(p, "volume key add")
	must(w.T, os.Rename(w.home+"/recovery.key", w.home+"/old.key"))
	must(w.T, os.Link(w.home+"/new.key", w.home+"/recovery.key"))
	primary.next(p, "backup key remove")
	primary.next(p, "volume key remove")
	standby.awaitCopy()
	standby.finish(p)
	standby.exits(1, standby.program, "backup", "list", "--from", standby.examples["STANDBY-STORE"], "--with", "old.key")
}

func (w *story) backend(address string) objstore.Store {
	_, s, err := backupstore.OpenBackend(w.Context(), address)
	must(w.T, err)
	return s
}

// sync copies a store's objects as they are, like rclone.
func (w *story) sync(fromAddress, toAddress string) {
	from, to := w.backend(fromAddress), w.backend(toAddress)
	for o, err := range objstore.All(w.Context(), from, "", "") {
		must(w.T, err)
		data, err := from.Get(w.Context(), o.Key, 0, o.Size)
		if block.KindOf(err) != block.NotFound { // the cluster is running
			must(w.T, err)
			must(w.T, to.Put(w.Context(), o.Key, data))
		}
	}
}

func (w *story) erase(address string) {
	s := w.backend(address)
	for o, err := range objstore.All(w.Context(), s, "", "") {
		must(w.T, err)
		must(w.T, s.Delete(w.Context(), o.Key))
	}
}

// threeFailovers goes from cluster a to b, back to a new cluster c, and to b again. b starts a store
// with a new key. c moves its store, and replaces the recovery key and a data key.
func (w *story) threeFailovers() {
	east, west := startVersitygw(w.T, findProgram(w.T, "versitygw")), startVersitygw(w.T, findProgram(w.T, "versitygw"))
	a, b := w.primary(prefixAt(east, "a")), w.newCluster()
	w.setUpCopy(a, b, prefixAt(east, "a"), prefixAt(west, "b"))
	a.awaitBackup()
	b.awaitCopy()
	b.finish(b.open("standby: Verify the standby store", nil))
	b.finish(b.open("standby: Run a drill", nil))
	w.compareVolumes(b, "db")
	for name := range w.volumes {
		b.sextant("volume", "delete", name, "--now")
	}
	b.finish(b.open("standby: When the primary store loses data", nil))
	w.write(a, "db")
	w.disaster(a, b)
	w.erase(prefixAt(east, "a"))

	c := w.newCluster()
	w.setUpCopy(b, c, prefixAt(west, "b"), prefixAt(east, "former"))
	b.awaitBackup()
	c.awaitCopy()
	inFormerStore := w.snapshots
	w.snapshots = map[string][]byte{}
	b.sextant("cluster", "set", "backup="+prefixAt(west, "rekeyed"), "--encrypt", b.holder, "--encrypt", w.recovery, "--encrypt", c.holder)
	w.redirectCopy(b, c, prefixAt(west, "rekeyed"), prefixAt(east, "c"))
	w.work(b, "second")
	w.snapshot(b, "idle", "archive")
	w.plannedFailover(b, c)

	b.finish(b.open("standby: Reuse a former primary", nil))
	for _, name := range []string{"wal", "archive", "empty"} {
		b.sextant("volume", "delete", name, "--now")
	}
	must(w.T, b.c.Gateways[0].Start(w.Context()))
	w.erase(prefixAt(west, "b"))
	w.erase(prefixAt(west, "rekeyed"))
	w.setUpCopy(c, b, prefixAt(east, "c"), prefixAt(west, "former"))
	c.awaitBackup()
	b.awaitCopy()
	w.sync(prefixAt(east, "c"), prefixAt(east, "moved"))
	c.sextant("cluster", "set", "backup="+prefixAt(east, "moved"))
	w.redirectCopy(c, b, prefixAt(east, "moved"), prefixAt(west, "again"))
	w.replaceRecoveryKey(c, b)
	c.sextant("volume", "key", "renew", "db")
	w.work(c, "third")
	w.erase(prefixAt(east, "c"))
	w.disaster(c, b, "--cluster", c.clusterID().String())

	w.compareAllVolumes(b)
	w.compareExports(b, inFormerStore, "--from", prefixAt(east, "former"), "--with", "old.key")
	b.awaitBackup()
	w.compareExports(b, map[string][]byte{"db": w.volumes["db"], "archive": w.volumes["archive"]})
	b.until("the cluster is healthy", func() bool { return b.try(b.program, "status", "--check").status == 0 })
}

// lostCluster runs a drill that backs up to the wrong store, and then loses the cluster.
func (w *story) lostCluster() {
	address := prefixAt(startVersitygw(w.T, findProgram(w.T, "versitygw")), "sextant")
	a, drill := w.primary(address), w.newCluster()
	drill.env = a.env
	must(w.T, os.WriteFile(drill.examples[gatewayKeyFile], []byte(readFile(w.T, a.examples[gatewayKeyFile])), 0o600))
	a.awaitBackup()
	p := drill.open("disaster-recovery: Run a drill", examples{"STORE": address})
	drill.next(p, "restore-cluster")
	drill.sextant("volume", "delete", "archive", "--now")
	drill.finish(drill.open("disaster-recovery: Restore a lost cluster", examples{"s3://bucket/sextant?endpoint=https://s3.example.com:9000": address}))
	w.compareAllVolumes(drill)
	drill.sextant("cluster", "set", "backup="+address)
	drill.awaitBackup()
	a.examples["DRILL-ID"] = drill.clusterID().String()
	drill.c.KillAll()
	a.finish(p)
	a.awaitBackup()
	a.c.KillAll()

	b := w.newCluster()
	b.finish(b.open("backup-encryption: Restore without the cluster", examples{"s3://bucket/new": address}))
	w.compareFile("db", w.volumes["db"])
	w.compareAllVolumes(b)
	must(w.T, os.WriteFile(w.home+"/passphrase.txt", []byte("a passphrase that is long enough\n"), 0o600))
	p = b.open("backup-encryption: Change the key holders", nil)
	b.next(p, "key list")
	b.next(p, "key add passphrase", "--passphrase-file", "passphrase.txt")
	b.finish(p)
	w.compareExports(b, w.snapshots, "--with", "recovery.key")
}

// versionedServer returns a server that keeps the true dates of versions, which versitygw does not.
func (w *story) versionedServer() string {
	if testutil.Soak {
		return startMinIO(w.T, findProgram(w.T, "minio"))
	}
	server := httptest.NewServer(fakeServer(w.T))
	w.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// ransomware recovers from a versioned bucket whose objects were all deleted.
func (w *story) ransomware() {
	server := w.versionedServer()
	rootAccount(w.T, server).expect(http.StatusOK, http.MethodPut, "/"+bucket+"?versioning", enableVersioning)
	address, archive := prefixAt(server, "sextant"), w.TempDir()
	a := w.primary(address)
	a.finish(a.open("ransomware: Set up the bucket", examples{"s3://backups/sextant": address}))
	a.awaitBackup()
	past := time.Now().Truncate(time.Second).Add(2 * time.Second)
	a.until("the view's time has passed", func() bool { return time.Now().After(past) })
	a.finish(a.open("ransomware: Monitor the backup from outside", examples{"7d": "1s"}))
	a.c.KillAll()
	w.erase(address)

	b := w.newCluster()
	b.env = a.env
	b.sextant("cluster", "set", "backup="+w.TempDir(), "--encrypt", w.recovery, "--encrypt", b.holder)
	b.finish(b.open("ransomware: Recover", examples{
		"s3://backups/sextant?as-of=2026-03-02T09:00:00Z": address + "&as-of=" + past.UTC().Format(time.RFC3339),

		"s3://archive/sextant": archive,
		gatewayHolder:          a.examples[gatewayHolder],
	}))
	if keys := b.volume("db").Keys; keys.Newest() == 0 || slices.ContainsFunc(keys.Holders, func(h metadata.KeyHolder) bool { return h.Name == a.examples[gatewayHolder] }) {
		w.Errorf("the stolen key still opens new data: %+v", keys)
	}
	w.compareAllVolumes(b)
	w.compareExports(b, w.snapshots, "--from", archive)
}
