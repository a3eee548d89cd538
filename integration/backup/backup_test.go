//go:build system

package backup

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/s3"
	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

var (
	writing   = flag.Duration("backup.time", 12*time.Second, "how long to write to the volume; the store is down for a tenth of that time")
	outage    = flag.Duration("backup.away", 0, "length of an extra store outage, with occasional writes")
	clones    = flag.Int("backup.clones", 1, "number of clones to create and time")
	versitygw = flag.String("backup.versitygw", "", "the program that keeps the objects; without it a double does")
)

const (
	volumeSize = 48 * block.MiB
	groupSize  = 16 * block.MiB
	seconds    = 10 // number of random points in time to check
)

func TestMain(m *testing.M) {
	for name, value := range map[string]string{"AWS_ACCESS_KEY_ID": accessKey, "AWS_SECRET_ACCESS_KEY": secretKey, "AWS_EC2_METADATA_DISABLED": "true", "AWS_REGION": "us-east-1"} {
		if err := os.Setenv(name, value); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// fixture is the test fixture: a cluster, its volume and the backup store.
type fixture struct {
	*testing.T
	c     *cluster.Cluster
	w     *writer
	store *store
	named map[string]time.Time // when each snapshot was requested
	// gateway is the index of the gateway that the writer uses.
	gateway int
	// writers counts the writers, so that each has its own seed.
	writers uint64
}

func newFixture(t *testing.T) *fixture {
	s := &fixture{T: t, store: newStore(t, *versitygw), named: map[string]time.Time{}}
	s.c = cluster.Start(t, cluster.Options{Gateways: 2, Extra: map[string][]string{"segment": {"--log-file-size", "8MiB"}}})
	s.run("volume", "create", "v", "--size", volumeSize.String(), "--pg-size", groupSize.String())
	s.w = s.writer("v", make([]byte, volumeSize))
	s.w.trims = true
	return s
}

// writer returns a writer for a volume whose initial contents are base.
func (s *fixture) writer(volume string, base []byte) *writer {
	s.writers++
	return &writer{base: base, random: rand.New(rand.NewPCG(1, s.writers)),
		dial: func() (*stamp.Conn, error) { return stamp.Dial(s.Context(), s.c.URI(s.gateway, volume)) }}
}

// some makes n random changes.
func (s *fixture) some(w *writer, n int) {
	s.Helper()
	for range n {
		if err := w.step(); err != nil {
			s.Fatal(err)
		}
	}
}

func (s *fixture) until(what string, ok func() bool) {
	s.Helper()
	for end := time.Now().Add(2 * time.Minute); !ok(); <-time.After(100 * time.Millisecond) {
		if time.Now().After(end) {
			s.Fatalf("not in two minutes: %s", what)
		}
	}
}

// write writes until the given tenths of the total writing time have passed since began.
func (s *fixture) write(began time.Time, tenths int) {
	s.Helper()
	for end := began.Add(*writing / 10 * time.Duration(tenths)); time.Now().Before(end); {
		if err := s.w.step(); err != nil {
			s.Fatal(err)
		}
	}
}

func (s *fixture) snapshot(name string) {
	s.Helper()
	s.named[name] = time.Now()
	s.run("snapshot", "create", "v@"+name)
}

// TestK1EverySecondIsRestorable checks the backup at random points in time, at snapshots, and after the whole
// cluster is lost.
func TestK1EverySecondIsRestorable(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	began := time.Now()
	s.write(began, 1)
	s.run("cluster", "set", "backup="+s.store.address(), "backup-every=1s") // existing data is uploaded too
	s.write(began, 4)
	s.snapshot("first")
	s.write(began, 5)
	s.store.down.Store(true)
	s.write(began, 6)
	for end := time.Now().Add(*outage); time.Now().Before(end); <-time.After(50 * time.Millisecond) {
		s.some(s.w, 1)
	}
	s.store.down.Store(false)
	s.c.Gateways[0].Kill()
	s.gateway = 1
	began = began.Add(*outage)
	s.write(began, 8)
	s.snapshot("second")
	s.write(began, 10)
	written := time.Now()
	s.snapshot("last")
	if s.w.conn != nil {
		s.w.conn.Close()
	}
	t.Logf("%d changes", len(s.w.changes))

	if err := s.w.verify(s.image(s.c, "v"), time.Now()); err != nil {
		t.Fatalf("the volume itself: %v", err)
	}
	h := s.history()
	all := h.Moments()
	first, last := all[0].Time, all[len(all)-1].Time
	if last.Before(written) {
		t.Errorf("the last restore point is at %v, and a snapshot was taken after %v", last, written)
	}
	times, random := []time.Time{first, last}, rand.New(rand.NewPCG(1, 2))
	for range seconds {
		times = append(times, first.Add(time.Duration(random.Int64N(int64(last.Sub(first))))))
	}
	for _, at := range times {
		m, err := h.At(at)
		if err == nil {
			err = s.w.verify(read(t, h, m), m.Time)
		}
		if err != nil {
			t.Errorf("%v after the first of %d moments: %v", at.Sub(first), len(all), err)
		}
	}
	names := s.names()
	s.run("cluster", "set", "backup=none") // avoid backing up the restored volumes
	s.until("the backup ends", func() bool { return !s.saves() })
	for _, name := range []string{"first", "second", "last"} {
		s.verifyRestored(name, names)
	}
	s.disaster()
}

// TestK1BackupIsInterrupted turns the backup off and on again while the volume is in use, and
// checks that it is then complete.
func TestK1BackupIsInterrupted(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	for _, name := range []string{"one", "two"} {
		s.some(s.w, 200)
		s.run("cluster", "set", "backup="+s.store.address(), "backup-every=1s")
		s.snapshot(name)
		s.run("cluster", "set", "backup=none")
		s.until("the backup ends", func() bool { return !s.saves() })
		s.some(s.w, 200)
	}
	h, names := s.history(), s.names()
	for _, n := range names {
		m, err := h.Numbered(n.Moment)
		if err == nil {
			err = s.w.verify(read(t, h, m), m.Time)
		}
		if err != nil || m.Time.Before(s.named[n.Name]) {
			t.Errorf("snapshot %s: %v", n.Name, err)
		}
	}
	if len(names) != 2 {
		t.Errorf("%d snapshots", len(names))
	}
}

// TestK23StoreIsEmptied deletes everything in the store, and later its newest pack, while the
// volume is in use. The backup must recover automatically and become complete.
func TestK23StoreIsEmptied(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.run("cluster", "set", "backup="+s.store.address(), "backup-every=1s")
	s.some(s.w, 200)
	s.snapshot("lost")
	s.forget("")
	s.some(s.w, 50)
	s.snapshot("one")
	s.some(s.w, 200)
	s.snapshot("two")
	s.forget("/log/")
	s.some(s.w, 50)
	s.snapshot("three")
	h := s.history()
	// The cluster may have published the first snapshot again, but its number must not be reused.
	names := slices.DeleteFunc(s.names(), func(n view.Named) bool {
		_, err := h.Numbered(n.Moment)
		return n.Name == "lost" && errors.Is(err, block.NotFound)
	})
	if len(names) != 3 {
		t.Errorf("%d snapshots", len(names))
	}
	for _, n := range names {
		m, err := h.Numbered(n.Moment)
		if n.Name == "two" && errors.Is(err, block.NotFound) {
			continue // it was in the deleted pack
		}
		if err == nil {
			err = s.w.verify(read(t, h, m), m.Time)
		}
		if err != nil || m.Time.Before(s.named[n.Name]) {
			t.Errorf("snapshot %s: %v", n.Name, err)
		}
	}
}

// TestK23HoleInTheMiddle deletes a pack that later packs depend on, while the volume is in use.
// Restore points requested afterwards must be restorable, as must all others except those between
// the hole and the deletion.
func TestK23HoleInTheMiddle(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.run("cluster", "set", "backup="+s.store.address(), "backup-every=1s")
	names := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"}
	for _, name := range names {
		s.some(s.w, 20)
		s.snapshot(name)
	}
	h := s.history()
	lost, err := h.Numbered(s.names()[1].Moment)
	if err != nil {
		t.Fatal(err)
	}
	s.lose(lost.Number)
	for _, name := range []string{"first", "second"} {
		s.some(s.w, 50)
		s.snapshot(name)
	}
	h, found := s.history(), 0
	if h.Lost().Err != nil {
		t.Errorf("the history ends at a hole still: %v", h.Lost())
	}
	for _, n := range s.names() {
		m, err := h.Numbered(n.Moment)
		if errors.Is(err, block.NotFound) && n.Moment >= lost.Number && slices.Contains(names, n.Name) {
			continue
		}
		if err == nil {
			err = s.w.verify(read(t, h, m), m.Time)
		}
		if err != nil || m.Time.Before(s.named[n.Name]) {
			t.Errorf("snapshot %s: %v", n.Name, err)
		}
		found++
	}
	if found != 3 {
		t.Errorf("%d snapshots can be had, not the first one and the last two", found)
	}
}

// lose deletes the log pack that contains restore point n.
func (s *fixture) lose(n pack.MomentNumber) {
	s.Helper()
	kept, r := s.kept(), pack.NewReader()
	s.until("deleted", func() bool { // retry, because the store injects errors
		places, err := view.Volumes(s.Context(), kept)
		if err != nil {
			return false
		}
		all, err := places[0].List(s.Context(), pack.Log)
		if err != nil {
			return false
		}
		for _, l := range all {
			p, err := places[0].Open(s.Context(), r, pack.Log, l)
			if err == nil && slices.ContainsFunc(p.Moments, func(m pack.Moment) bool { return m.Number == n }) {
				return kept.Delete(s.Context(), l.Name.Key(places[0].Cluster, places[0].ID, pack.Log)) == nil
			}
		}
		return false
	})
}

// TestPacksAreUploadedInTime checks that while clients write, the store lags by backup-every, not by the
// time that confirming the gateway may take.
func TestPacksAreUploadedInTime(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.run("cluster", "set", "backup="+s.store.address(), "backup-every=1s")
	packs := func() (n int) {
		s.until("listed", func() bool {
			all, _, err := s.kept().List(s.Context(), "", "")
			n = len(slices.DeleteFunc(all, func(o objstore.Object) bool { return !strings.Contains(string(o.Key), "/log/") }))
			return err == nil
		})
		return n
	}
	var began time.Time
	for first, now := 0, 0; first == 0 || now < first+4; now = packs() {
		if s.some(s.w, 5); first == 0 {
			first, began = now, time.Now()
		}
		if !began.IsZero() && time.Since(began) > 30*time.Second {
			t.Fatalf("%d packs in %v", now-first, time.Since(began))
		}
	}
}

// forget deletes the first object whose key contains part, which is the newest in its directory. If
// part is empty, it deletes every object.
func (s *fixture) forget(part string) {
	s.Helper()
	kept := s.kept()
	s.until("deleted", func() bool {
		all, _, err := kept.List(s.Context(), "", "")
		if err != nil {
			return false // the store injects errors
		}
		if part != "" {
			all = slices.DeleteFunc(all, func(o objstore.Object) bool { return !strings.Contains(string(o.Key), part) })[:1]
		}
		for _, o := range all {
			err = errors.Join(err, kept.Delete(s.Context(), o.Key))
		}
		return err == nil
	})
}

// TestK15CloneIsUsableAtOnce writes to a clone while it is still copying data from the backup. Meanwhile its
// gateway dies and the clone is itself cloned. The clone's own backup must have its contents from
// before it was complete.
func TestK15CloneIsUsableAtOnce(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.run("cluster", "set", "backup="+s.store.address(), "backup-every=1s")
	s.some(s.w, 800)
	s.w.conn.Close()
	base := s.image(s.c, "v")
	s.run("volume", "clone", "v", "other")
	s.timeClones()
	s.store.pace.Store(int64(300 * time.Millisecond))
	began := time.Now()
	s.run("volume", "clone", "v", "copy")
	made := time.Since(began)
	w := s.writer("copy", base)
	s.some(w, 1)
	t.Logf("with a store that takes 300 ms a request it took %v, and the first write was done after %v", made, time.Since(began))
	s.store.pace.Store(int64(time.Second)) // keep the clone incomplete even if the takeover is slow
	s.c.Gateways[0].Kill()
	s.gateway = 1
	s.some(w, 1)
	if whole(s, "copy") {
		t.Error("the copy has all its data already: nothing was shown")
	}
	s.store.pace.Store(int64(300 * time.Millisecond))
	s.some(w, 4)
	early := time.Now()
	s.run("snapshot", "create", "copy@early")
	s.some(w, 75)
	s.run("volume", "clone", "copy", "second")
	second := time.Now()
	s.store.pace.Store(0)
	s.some(w, 40)
	w.conn.Close()
	if err := w.verify(s.image(s.c, "second"), second); err != nil {
		t.Errorf("the copy of the copy: %v", err)
	}
	if err := w.verify(s.image(s.c, "copy"), time.Now()); err != nil {
		t.Errorf("the copy, while it takes its data over: %v", err)
	}
	s.run("volume", "restore", "copy@early", "third", "--whole")
	if err := w.verify(s.image(s.c, "third"), early); err != nil {
		t.Errorf("what the copy had early: %v", err)
	}
	s.until("the copy has all its data", func() bool { return whole(s, "copy") })
	if err := w.verify(s.image(s.c, "copy"), time.Now()); err != nil {
		t.Errorf("the copy, when it has all its data: %v", err)
	}
	// After a volume is detached, gateways check once that the store has all its writes.
	s.until("no requests to the store while the volume is idle", func() bool { return s.quiet(8 * time.Second) })
}

// timeClones logs how long a clone takes when the store has no faults.
func (s *fixture) timeClones() {
	s.Helper()
	const pace = 30 * time.Millisecond
	s.store.faultless.Store(true)
	s.store.pace.Store(int64(pace))
	defer s.store.faultless.Store(false)
	took := make([]time.Duration, *clones)
	for i := range took {
		<-time.After(time.Duration(s.w.random.Int64N(int64(time.Second)))) // desynchronize from the gateway's 1 s timers
		began := time.Now()
		s.run("volume", "clone", "v", fmt.Sprintf("timed-%d", i))
		took[i] = time.Since(began).Round(time.Millisecond)
	}
	slices.Sort(took)
	s.Logf("with a store that takes %v a request a clone takes %v; of %d the longest took %v", pace, took[len(took)/2], len(took), took[len(took)-1])
}

// quiet waits for the given duration and reports whether the store received no requests.
func (s *fixture) quiet(long time.Duration) bool {
	before := s.store.requests.Load()
	<-time.After(long)
	return s.store.requests.Load() == before
}

// whole reports whether a clone has copied all its data. It runs no command, because a copy can
// finish in the time that one takes to start.
func whole(s *fixture, volume string) bool {
	s.Helper()
	meta, err := metadata.Dial(strings.Split(s.c.MetadataAddrs(), ","), metadata.Options{})
	must(s.T, err)
	defer meta.Close()
	v, err := meta.Volume(s.Context(), volume)
	must(s.T, err)
	return !v.Origin.Needed()
}

// saves reports whether the gateway is backing up any volume.
func (s *fixture) saves() bool {
	s.Helper()
	r, err := http.Get("http://" + s.c.Gateways[s.gateway].Addr("http") + "/metrics")
	if err != nil {
		s.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		s.Fatal(err)
	}
	return bytes.Contains(text, []byte("sextant_backup_packs_total{"))
}

func (s *fixture) names() (all []view.Named) {
	s.Helper()
	s.until("the names are read", func() bool {
		places, err := view.Volumes(s.Context(), s.kept())
		if err == nil && len(places) == 1 {
			all, err = places[0].Names(s.Context())
		}
		return err == nil
	})
	return all
}

// kept opens the store with Sextant's own S3 client.
func (s *fixture) kept() objstore.Store {
	s.Helper()
	at, err := objstore.ParseAddress(s.store.address())
	if err != nil {
		s.Fatal(err)
	}
	kept, err := s3.New(s.Context(), at)
	if err != nil {
		s.Fatal(err)
	}
	return objstore.WithRetry(kept, clock.Real(), time.Minute, func(error) {}) // one request in ten fails
}

func (s *fixture) history() *view.History {
	s.Helper()
	kept := s.kept()
	var h *view.History
	s.until("the history is read, for all the store's faults", func() bool {
		places, err := view.Volumes(s.Context(), kept)
		if err != nil || len(places) != 1 {
			return false
		}
		h, err = view.Read(s.Context(), places[0])
		return err == nil
	})
	return h
}

// read returns the volume's contents at restore point m. It retries the store's injected errors.
func read(t *testing.T, h *view.History, m pack.Moment) []byte {
	t.Helper()
	v, err := h.View(m)
	if err != nil {
		t.Fatal(err)
	}
	image := make([]byte, v.Moment.Size)
	for g := range v.Geometry().PGs() {
		start := int(g) * int(v.GroupSize)
		for tries := 0; ; tries++ {
			clear(image[start:min(len(image), start+int(v.GroupSize))])
			err := v.Group(block.PGIndex(g), func(first block.Index, data []byte) error {
				copy(image[start+int(first)*block.Size:], data)
				return nil
			})
			if err == nil {
				break
			}
			if tries > 50 {
				t.Fatal(err)
			}
		}
	}
	return image
}

// verifyRestored restores a snapshot to a new volume. The volume must contain every write
// acknowledged before the snapshot was requested, and otherwise only writes made while it was being
// taken.
func (s *fixture) verifyRestored(name string, taken []view.Named) {
	s.Helper()
	i := slices.IndexFunc(taken, func(n view.Named) bool { return n.Name == name })
	if i < 0 || taken[i].Time.Before(s.named[name]) {
		s.Errorf("snapshot %s, asked for at %v, is not in %+v", name, s.named[name], taken)
		return
	}
	s.run("volume", "restore", "v@"+name, "restored-"+name, "--from", s.store.address())
	if err := s.w.verify(s.image(s.c, "restored-"+name), taken[i].Time); err != nil {
		s.Errorf("snapshot %s: %v", name, err)
	}
}

func (s *fixture) image(c *cluster.Cluster, volume string) []byte {
	s.Helper()
	gateway := 0
	if c == s.c {
		gateway = s.gateway
	}
	conn, err := stamp.Dial(s.Context(), c.URI(gateway, volume))
	if err != nil {
		s.Fatal(err)
	}
	defer conn.Close()
	image := make([]byte, conn.Size())
	for at := 0; at < len(image); at += int(block.MiB) {
		if err := conn.Read(image[at:][:block.MiB], block.Offset(at)); err != nil {
			s.Fatal(err)
		}
	}
	return image
}

// disaster deletes all the cluster's data directories and restores the volume into a new cluster.
func (s *fixture) disaster() {
	s.Helper()
	want := s.image(s.c, "v")
	s.c.KillAll()
	for _, d := range s.c.All() {
		if err := os.RemoveAll(s.c.DataDir(d)); err != nil {
			s.Fatal(err)
		}
	}
	fresh := cluster.Start(s.T, cluster.Options{Dir: filepath.Join(s.TempDir(), "fresh")})
	cmd := exec.CommandContext(s.Context(), cluster.Build(s.T), "backup", "restore-cluster", "--from", s.store.address(), "--metadata", fresh.MetadataAddrs())
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.Fatalf("%v\n%s", err, out)
	}
	if got := s.image(fresh, "v"); !bytes.Equal(got, want) {
		s.Error(fmt.Errorf("the volume is not what it was when the cluster was lost\n%s", out))
	}
}
