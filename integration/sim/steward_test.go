package sim

import "testing"

// TestStewardWorlds: nodes are lost, fall silent and come back, alone and together, and nobody but the
// steward replaces copies. In the end no group has one on a disk that is gone.
func TestStewardWorlds(t *testing.T) {
	b := &bench{families: []family{bySteward}, runs: 100}
	b.run(t)
}
