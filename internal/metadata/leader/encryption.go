package leader

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// Opening an encrypted volume takes two calls: the gateway gets the wrapped keys, unwraps them, and
// calls again (E9). If the second call does not come, the gateway cannot unwrap the keys, and
// clients cannot use the volume there.

const (
	// unwrapTimeout is how long unwrapping may take before the gateway counts as lacking the keys.
	unwrapTimeout = 10 * time.Second
	// missingKeysTTL is how long status reports a gateway without keys after a client last asked it
	// for the volume. The report expires because the gateway may be gone.
	missingKeysTTL = 10 * time.Minute
)

// missingKeys tracks, by volume, the gateways that have yet to call again with unwrapped keys.
type missingKeys struct {
	clock clock.Clock
	mu    sync.Mutex
	asked map[block.VolumeID]keyRequest
}

// keyRequest records the last gateway that tried to open a volume without its keys. since and last
// are the times of the first and the latest such attempt, since the keys were last unwrapped.
type keyRequest struct {
	gateway     metadata.GatewayID
	since, last time.Time
}

// record records that a gateway wants a volume, and whether it has the keys.
func (m *missingKeys) record(id block.VolumeID, g metadata.GatewayID, has bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.clock.Now()
	maps.DeleteFunc(m.asked, func(_ block.VolumeID, a keyRequest) bool { return now.Sub(a.last) >= missingKeysTTL })
	a, known := m.asked[id]
	if has {
		delete(m.asked, id)
		return
	}
	if !known {
		a.since = now
	}
	a.gateway, a.last = g, now
	if m.asked == nil {
		m.asked = map[block.VolumeID]keyRequest{}
	}
	m.asked[id] = a
}

// gatewayFor returns the gateway that lacks the keys of a volume, or "" if none is known.
func (m *missingKeys) gatewayFor(id block.VolumeID) metadata.GatewayID {
	m.mu.Lock()
	defer m.mu.Unlock()
	a, now := m.asked[id], m.clock.Now()
	if now.Sub(a.since) < unwrapTimeout || now.Sub(a.last) >= missingKeysTTL {
		return ""
	}
	return a.gateway
}

// tooOldToEncrypt reports whether a node is known to be too old to store encrypted volumes.
func tooOldToEncrypt(n *metadata.Node) bool {
	return n.Heard && n.State != metadata.NodeRemoved && n.Level < state.KeysLevel
}

// CheckEncryptionSupport returns an error if nodes must be upgraded before encrypted volumes are created. Once
// such volumes exist, those nodes get no new copies (E4). Error kind: Version.
func (ld *Leader) CheckEncryptionSupport() error {
	nodes := ld.Nodes(false)
	var old []string
	for i := range nodes {
		if tooOldToEncrypt(&nodes[i]) {
			old = append(old, string(nodes[i].ID))
		}
	}
	if len(old) == 0 {
		return nil
	}
	return block.Errorf(block.Version, "%s cannot store encrypted volumes yet: upgrade first, or use --force to place no new copies there",
		strings.Join(old, ", "))
}

// CheckStaysEncrypted refuses to replace an encrypted volume with one that has no keys (E8). The state
// machine cannot do this, because it must replay the logs of releases that allowed it.
func CheckStaysEncrypted(replaced *metadata.Volume, keys *metadata.Keys) error {
	if replaced.Keys == nil || keys != nil {
		return nil
	}
	return block.Errorf(block.Invalid, "volume %s is encrypted, and cannot be replaced with a volume that is not. "+
		"Roll it back with sextant v0.4.0 or later, which encrypts the restored data", replaced.Name)
}
