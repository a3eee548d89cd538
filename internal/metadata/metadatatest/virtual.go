package metadatatest

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/network"
	"github.com/sextantdisk/sextant/internal/network/memnet"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// networks maps the *testing.T of each running Virtual test to its *memnet.Network.
var networks sync.Map

// Virtual runs test in virtual time, on its own network in memory, and in parallel with other tests.
// The clock advances only when all of the test's goroutines are blocked, so a slow CPU or disk cannot
// cause a timeout. A goroutine that waits for a mutex or a socket does not count as blocked.
func Virtual(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	VirtualSerial(t, test)
}

// VirtualSerial is like Virtual, for a test that must not run beside others.
func VirtualSerial(t *testing.T, test func(*testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		networks.Store(t, memnet.New())
		t.Cleanup(func() {
			// Raft's shutdown does not wait for goroutines that are in a backoff, and the clock stops when
			// the test ends. A goroutine that remains after this is a leak, which synctest reports.
			time.Sleep(Patience)
			networks.Delete(t)
		})
		test(t)
	})
}

// Network returns the network of a Virtual test, and TCP for any other test.
func Network(t testing.TB) network.Network {
	if n, ok := networks.Load(t); ok {
		return n.(*memnet.Network)
	}
	return network.TCP{}
}

// Clock returns the virtual clock of a machine that started an hour ago.
func Clock() clock.Clock { return testutil.VirtualClock(time.Hour) }
