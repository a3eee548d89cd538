package consensus

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

func TestStateSurvivesRestart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		cfg := loopback("m1", t.TempDir())
		cfg.Bootstrap = true
		n := start(t, cfg)
		ready(t, n)
		c := client(t, n.Addr())
		daemons := sixDaemons(t, c)
		v := create(t, c, "v", 4*block.MiB)
		o := open(t, c, "v", "g1")
		pg, err := c.EnsurePG(within(t), v.ID, o.Volume.Epoch, 2)
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
		n = start(t, cfg)
		call(t, n, daemons[:3]...)
		ready(t, n)
		c = client(t, n.Addr())
		again, err := c.PG(within(t), "v", o.Volume.Epoch, 2)
		if err != nil {
			t.Fatal(err)
		}
		if len(pg.Segments) != 6 || pg.Segments[3] != again.Segments[3] || again.Membership != 1 {
			t.Fatalf("before %+v, after %+v", pg, again)
		}
		if got, _ := c.Volume(within(t), v.ID.String()); got.Epoch != 1 || got.Gateway != "g1" || !got.Created.Equal(v.Created) {
			t.Fatalf("after the restart: %+v", got)
		}
	})
}

func TestUnusableDirectoryIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		cfg := loopback("m1", dir)
		cfg.Bootstrap = true
		n := start(t, cfg)
		ready(t, n)

		fails := func(name string, cfg Config, kind block.Kind, says string) {
			t.Helper()
			m, err := tryStart(within(t), networkOf(t), cfg)
			if err == nil {
				m.Close()
			}
			if !errors.Is(err, kind) || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: %v (kind %v), want kind %v and %q", name, err, block.KindOf(err), kind, says)
			}
		}
		fails("in use", cfg, block.Held, "in use by another process")
		port := loopback("m2", t.TempDir())
		port.Bootstrap, port.Listen = true, n.Addr()
		fails("port in use", port, block.Held, "in use")
		raftPort := loopback("m2", t.TempDir())
		raftPort.Bootstrap, raftPort.RaftListen = true, n.RaftAddr()
		fails("raft port in use", raftPort, block.Held, "in use")
		fails("empty directory", loopback("m2", t.TempDir()), block.Invalid, "bootstrap")
		n.Close()

		other := cfg
		other.ID = "m2"
		fails("another id", other, block.Mismatch, "belongs to member m1")

		identity, err := os.ReadFile(file(t, dir, identityFile))
		if err != nil {
			t.Fatal(err)
		}
		spoil := func(from, to string) {
			t.Helper()
			changed := bytes.Replace(identity, []byte(from), []byte(to), 1)
			if bytes.Equal(changed, identity) {
				t.Fatalf("%q is not in %s", from, identity)
			}
			if err := os.WriteFile(file(t, dir, identityFile), changed, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		spoil(`"format": 1`, `"format": 2`)
		fails("newer format", cfg, block.Version, "newer")
		spoil(dirKind, "sextant segment")
		fails("another kind", cfg, block.Mismatch, "of its own")
		spoil(`"cluster": "`, `"cluster": "x`)
		fails("damaged identity", cfg, block.Corrupt, "cluster id")
		spoil(`{`, `[`)
		fails("no json", cfg, block.Corrupt, identityFile)
		if err := os.Remove(file(t, dir, identityFile)); err != nil {
			t.Fatal(err)
		}
		fails("no identity", cfg, block.Corrupt, "no "+identityFile)
		if err := os.WriteFile(dir+"/"+identityFile, identity, 0o600); err != nil {
			t.Fatal(err)
		}
		start(t, cfg).Close()

		// T13, D8: a lost Raft log is not recreated, not even at the second start. Only a leader can
		// bring the member back.
		if err := os.Remove(file(t, dir, logFile)); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			n := start(t, cfg)
			if why := n.gate.whyClosed(metadata.Position{Term: 9, Index: 9}); !strings.Contains(why, "has lost its log") || n.voters() != 0 {
				t.Errorf("a lost log: %q, %d voters", why, n.voters())
			}
			n.Close()
		}
	})
}

func TestInstanceOfTheWrongLengthIsCorrupt(t *testing.T) {
	for digits, corrupt := range map[int]bool{30: true, 32: false, 34: true} {
		id := identity{Kind: dirKind, Format: Format, Member: "m1", Cluster: block.ClusterID{1}.String(), Instance: strings.Repeat("a", digits)}
		if err := id.check("dir", "m1"); (block.KindOf(err) == block.Corrupt) != corrupt {
			t.Errorf("%d digits: %v", digits, err)
		}
	}
}
