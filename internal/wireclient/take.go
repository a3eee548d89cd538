package wireclient

import (
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/wire"
)

// SendsLostRuns reports whether the peer can send the intact blocks of a damaged range.
func (p *Conn) SendsLostRuns() bool { return p.level >= wire.DisksLevel }

// AppendTake adds a TAKE to b. An older peer is asked to refuse a damaged range, whatever damaged says.
func (p *Conn) AppendTake(b []byte, first block.Index, n block.Count, damaged wire.OnDamage) []byte {
	if !p.SendsLostRuns() {
		damaged = wire.RefuseDamaged
	}
	return (&wire.Take{Identity: p.Ident, Block: first, Count: n, Damaged: damaged}).Append(b, 1)
}
