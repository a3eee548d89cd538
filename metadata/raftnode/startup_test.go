package raftnode

import (
	"testing"
	"time"
)

// A sole member does not wait for an election timeout, either at its first start or after a restart,
// because `sextant dev` waits for it.
func TestLoneMemberIsReadyAtOnce(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		cfg := loopback("m1", dir)
		cfg.Bootstrap = true
		for _, round := range []string{"first start", "restart", "second restart"} {
			begin := time.Now()
			n := start(t, cfg)
			ready(t, n)
			c := client(t, n.Addr())
			if _, err := c.Status(within(t)); err != nil {
				t.Fatal(err)
			}
			took := time.Since(begin)
			t.Logf("%s: ready in %v", round, took)
			if took > time.Second {
				t.Errorf("%s: ready only after %v", round, took)
			}
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
