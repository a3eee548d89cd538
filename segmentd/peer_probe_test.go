package segmentd

import (
	"net"
	"slices"
	"strconv"
	"testing"

	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/internal/vfs/memfs"
	"github.com/sextantdisk/sextant/internal/wireclient"
	"github.com/sextantdisk/sextant/metadata"
)

// A node counts as unreachable if no other daemon has reached it within 10 s of a failure. Two
// probes that time out take longer than that, so they must not delay the others.
func TestL6HungPeerDelaysNoOtherProbe(t *testing.T) {
	t.Parallel()
	d := daemonOn(t, memfs.New(0))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Must(t, err)
	defer ln.Close()
	unmarked := wireclient.Peer{Node: "n2", Address: ln.Addr().String()}
	alive := wireclient.Peer{Node: d.id.Node, Disk: d.id.Disk, Address: d.Addr().String()}

	r := &reporter{s: d.Server}
	r.probe([]wireclient.Peer{unmarked})
	greeting, err := ln.Accept()
	testutil.Must(t, err)
	defer greeting.Close()
	r.probe([]wireclient.Peer{unmarked, alive})
	var found []Reached
	reported := func() bool { found = r.prober.takeResults(); return len(found) > 0 }
	eventually(t, "the responsive peer to be reported", reported)
	if !slices.Equal(found, []Reached{{alive, true}}) {
		t.Fatalf("reported %+v, want only the responsive peer", found)
	}
	greeting.Close()
	eventually(t, "the hung peer to be reported", reported)
	if !slices.Equal(found, []Reached{{unmarked, false}}) {
		t.Errorf("reported %+v, want the hung peer once", found)
	}
}

func TestL6ResultsFitIntoAHeartbeat(t *testing.T) {
	t.Parallel()
	var w prober
	for i := range 2 * metadata.MaxAsked {
		if p := (wireclient.Peer{Address: strconv.Itoa(i)}); w.begin(p) {
			w.end(Reached{Peer: p})
		}
	}
	if n := len(w.takeResults()); n != metadata.MaxAsked {
		t.Errorf("%d results are reported, want %d", n, metadata.MaxAsked)
	}
	if !w.begin(wireclient.Peer{}) {
		t.Error("no probe begins after the heartbeat")
	}
}
