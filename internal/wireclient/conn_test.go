package wireclient

import (
	"bytes"
	"net"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/wire"
)

// An older daemon would reply with any version of the block, or close the connection. So nothing
// may be sent to it. This Conn has no socket, which proves that nothing is.
func TestL8OlderPeerIsNotAsked(t *testing.T) {
	p := Conn{level: wire.SealsLevel}
	if _, _, err := p.Version(0, 0, 1); block.KindOf(err) != block.Version {
		t.Errorf("repair: %v", err)
	}
	if _, err := p.digests(wire.Digest{Deep: true}); block.KindOf(err) != block.Version {
		t.Errorf("deep digest: %v", err)
	}
}

// The peer replies only when it has all requests, and in reverse order. It refuses one block.
func TestVersionsTakesOneRoundTrip(t *testing.T) {
	near, far := net.Pipe()
	p := NewConn(t.Context(), near, wire.NewReader(near), wire.Identity{})
	p.level = wire.VersionsLevel
	defer p.Close()
	contents := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, block.Size) }
	go func() {
		defer far.Close()
		var replies []byte
		r := wire.NewReader(far)
		for i := range MaxVersions {
			h, _, err := r.Next()
			if err != nil {
				return
			}
			d := wire.Data{Runs: []wire.Run{{Count: 1, Kind: wire.RunData}}, Sums: []block.Sum{block.Checksum(contents(i))}}
			reply := append(d.Append(nil, wire.TypeData, h.Tag), contents(i)...)
			if i == 7 {
				reply = (&wire.Refuse{Kind: block.Corrupt}).Append(nil, h.Tag)
			}
			replies = append(reply, replies...)
		}
		_, _ = far.Write(replies)
	}()
	got, err := p.Versions(make([]BlockVersion, MaxVersions))
	if err != nil {
		t.Fatal(err)
	}
	for i, f := range got {
		if i == 7 && block.KindOf(f.Err) != block.Corrupt || i != 7 && (f.Err != nil || !bytes.Equal(f.Payload, contents(i))) {
			t.Errorf("block %d: wrong reply, with error %v", i, f.Err)
		}
	}
}
