package contact

import (
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/wire"
)

// An older daemon would answer with any version, or end the connection. Nothing is sent to
// it: this Conn has no socket.
func TestL8OlderPeerIsNotAsked(t *testing.T) {
	p := Conn{level: wire.SealsLevel}
	if _, _, err := p.Version(0, 0, 1); block.KindOf(err) != block.Version {
		t.Errorf("repair: %v", err)
	}
	if _, err := p.digests(wire.Digest{Deep: true}); block.KindOf(err) != block.Version {
		t.Errorf("deep digest: %v", err)
	}
}
