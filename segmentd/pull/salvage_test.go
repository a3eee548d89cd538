package pull

import "testing"

// copying returns a machine that has asked peer 0 for one leaf. Both peers have all up to LSN 100.
func copying(t *testing.T, second Input) *driver {
	s := &driver{t: t}
	s.step(Input{Kind: Begin, UpTo: 100, SCL: 10, Floor: 8, Mixed: true}, "discover")
	s.step(Input{Kind: Found, Peers: 2}, "")
	s.step(stand(0, 100, 100), "")
	s.step(second, "begin")
	s.listed()
	return s
}

func (s *driver) listed() {
	s.t.Helper()
	s.step(Input{Kind: Begun, Since: 8}, "marks 0 after 8 from 0")
	s.step(Input{Kind: Marks, Cut: 100, Marks: []Mark{{Block: 512, MaxLSN: 50}}}, "leaf 0 512")
}

func refusal(p Peer) Input { return Input{Kind: Refused, Peer: p, Block: 512} }

func TestS5SalvageFollowsAllRefusals(t *testing.T) {
	s := copying(t, stand(1, 100, 100))
	s.step(refusal(0), "leaf 1 512")
	s.step(refusal(1), "salvage 0 512")
	s.step(Input{Kind: Taken, Block: 512, Cut: 100}, "hydrate 100")
	s.step(Input{Kind: Hydrated, SCL: 100}, "")
	s.phase(Done)
}

func TestS5EachPeerIsAskedToSalvageOnce(t *testing.T) {
	s := copying(t, stand(1, 100, 100))
	s.step(refusal(0), "leaf 1 512")
	s.step(refusal(1), "salvage 0 512")
	s.step(refusal(0), "salvage 1 512")
	s.step(refusal(1), "")
	s.phase(Failed)
}

func TestS5NoSalvageWithoutARefusal(t *testing.T) {
	s := copying(t, LostPeer(1))
	s.step(Input{Kind: Lost, Block: 512}, "")
	s.phase(Failed)
}

// Records come first, because they lose nothing. If they are damaged too, the leaf is salvaged.
func TestS5RecordsAreTriedBeforeSalvage(t *testing.T) {
	s := copying(t, stand(1, 100, 5))
	s.step(refusal(0), "begin")
	s.step(Input{Kind: Begun, Since: 8}, "hydrate 8")
	s.step(Input{Kind: Hydrated, SCL: 10}, "records 1 (10, 100]")
	s.step(Input{Kind: Gone, Peer: 1}, "records 0 (10, 100]")
	s.step(Input{Kind: Gone, Peer: 0}, "begin")
	s.listed()
	s.step(refusal(0), "salvage 0 512")
}
