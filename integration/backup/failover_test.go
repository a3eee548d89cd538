//go:build system

package backup

import (
	"bytes"
	"encoding/json"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/integration/stamp"
	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// smallSite is a cluster with three disks, and a directory for its backup.
type smallSite struct {
	*fixture
	meta *metadata.Client
	dir  string
}

func newSmallSite(t *testing.T, gatewayFlags ...string) *smallSite {
	return smallSiteOf(t, cluster.Build(t), gatewayFlags...)
}

func smallSiteOf(t *testing.T, program string, gatewayFlags ...string) *smallSite {
	c := cluster.Start(t, cluster.Options{Binary: program, Segments: 3, Extra: map[string][]string{"segment": {"--log-file-size", "8MiB"}, "nbd": gatewayFlags}})
	meta, err := metadata.Dial(strings.Split(c.MetadataAddrs(), ","), metadata.Options{})
	must(t, err)
	t.Cleanup(func() { meta.Close() })
	return &smallSite{&fixture{T: t, c: c}, meta, t.TempDir()}
}

func (s *smallSite) create(name string, flags ...string) {
	s.run(append([]string{"volume", "create", name, "--size", "16MiB", "--pg-size", "16MiB", "--copies", "3"}, flags...)...)
}

func (s *smallSite) volume(name string) metadata.Volume {
	v, err := s.meta.Volume(s.Context(), name)
	must(s.T, err)
	return v
}

// put writes text to the start of a volume, and detaches it.
func (s *smallSite) put(name, text string) {
	conn, err := stamp.Dial(s.Context(), s.c.URI(0, name))
	must(s.T, err)
	data := make([]byte, block.Size)
	copy(data, text)
	must(s.T, conn.Write(data, 0))
	conn.Close()
	s.awaitClosed(name)
}

func (s *smallSite) awaitClosed(volumes ...string) {
	for _, name := range volumes {
		s.until(name+" is detached", func() bool { return s.volume(name).State == metadata.Closed })
	}
}

func (s *smallSite) expect(name, text string) {
	s.Helper()
	if got := bytes.TrimRight(s.image(s.c, name), "\x00"); string(got) != text {
		s.Errorf("volume %s has %.40q, want %q", name, got, text)
	}
}

// copyTo copies the backup to a new directory of another site, and returns the command for a failover.
func (s *smallSite) copyTo(to *smallSite) []string {
	var final struct{ Cluster string }
	to.dir = s.TempDir()
	must(s.T, json.Unmarshal(s.run("backup", "copy", s.dir, to.dir, "--final", "--output", "json"), &final))
	return []string{"backup", "restore-cluster", "--cluster-lost", "--skip-deleted", "--cluster", final.Cluster}
}

func (s *smallSite) startBackup() { s.run("cluster", "set", "backup="+s.dir) }

// TestK62FailoverIntoFormerPrimary fails over and back with a volume that is not attached in between.
// Package foreign tests, in virtual time, that the pin prevents the expiry.
func TestK62FailoverIntoFormerPrimary(t *testing.T) {
	t.Parallel()
	a, b := newSmallSite(t), newSmallSite(t)
	a.startBackup()
	a.create("archive")
	a.put("archive", "the only copy")
	former := a.volume("archive").ID
	failOver := a.copyTo(b)
	must(t, a.c.Gateways[0].Stop())
	b.startBackup()
	b.run(failOver...)

	a.run("volume", "delete", "archive", "--now")
	failOver = b.copyTo(a)
	b.c.KillAll()
	a.startBackup()
	a.run(failOver...)
	if r, _, err := client.New(a.meta).Record(t.Context(), former); err != nil || len(r.Cloned) != 1 {
		t.Errorf("the backup with the volume's data has pins %v, want one: %v", r.Cloned, err)
	}
	must(t, a.c.Gateways[0].Start(t.Context()))
	a.expect("archive", "the only copy")
}

func TestK63FailoverRefusesDrillVolumes(t *testing.T) {
	t.Parallel()
	a, b := newSmallSite(t), newSmallSite(t)
	a.startBackup()
	written := []string{"db", "empty"}
	for _, name := range append(written, "untouched") {
		a.create(name)
	}
	a.put("db", "production")
	failOver := a.copyTo(b)
	a.c.KillAll()
	b.run("backup", "restore-cluster", "--from", b.dir)
	for _, name := range written {
		b.put(name, "drill")
	}
	b.run("backup", "restore-cluster", "--from", b.dir)

	b.startBackup()
	_, err := b.c.Sextant(t.Context(), failOver...)
	for _, name := range written {
		if err == nil || !strings.Contains(err.Error(), "volume "+name+" was not restored") {
			t.Fatalf("the failover accepts the drill's volume %s: %v", name, err)
		}
		b.run("volume", "delete", name, "--force")
	}
	b.run(failOver...)
	b.expect("db", "production")
	for _, name := range written {
		b.put(name, "after the failover")
	}
	b.run(failOver...)
	b.expect("db", "after the failover")
}

func TestE8RollbackToPlaintextStaysEncrypted(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	holder, err := exec.CommandContext(t.Context(), cluster.Build(t), "key", "make", "--out", key).Output()
	must(t, err)
	s := newSmallSite(t, "--volume-keys", key)
	s.startBackup()
	s.create("db")
	s.put("db", "good")
	s.run("snapshot", "create", "db@good")
	former := &smallSite{}
	s.copyTo(former)
	s.run("volume", "delete", "db", "--now", "--force")
	s.create("db", "--encrypt", strings.TrimSpace(string(holder)))
	before := s.volume("db")

	rollback := []string{"volume", "rollback", "db@good", "--from", former.dir}
	if _, err := s.c.Sextant(t.Context(), rollback...); err == nil || s.volume("db").ID != before.ID {
		t.Fatalf("a rollback without the key replaces the volume: %v", err)
	}
	s.run(append(rollback, "--with", key)...)
	if k := s.volume("db").Keys; k == nil || len(k.Holders) != 1 || k.Holders[0].Name != before.Keys.Holders[0].Name {
		t.Errorf("after the rollback the keys are %+v", k)
	}
	s.expect("db", "good")
}
