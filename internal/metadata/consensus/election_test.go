package consensus

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sextantdisk/sextant/internal/block"
)

// slowDisk calls delay before Raft writes log entries, its term or its vote.
type slowDisk struct {
	raft.LogStore
	raft.StableStore
	delay func()
}

func (d slowDisk) StoreLogs(logs []*raft.Log) error {
	d.delay()
	return d.LogStore.StoreLogs(logs)
}

func (d slowDisk) Set(key, value []byte) error {
	d.delay()
	return d.StableStore.Set(key, value)
}

func (d slowDisk) SetUint64(key []byte, value uint64) error {
	d.delay()
	return d.StableStore.SetUint64(key, value)
}

// An election needs several writes within one election timeout, which does not grow after a failure.
// The default must leave room for disks that take 50 ms for an fsync. No other test would notice if it
// did not, because real writes take no virtual time.
func TestElectionOnSlowDisks(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const commit = 2 * 50 * time.Millisecond // bbolt syncs twice
		var slow atomic.Bool
		delay := func() {
			if slow.Load() {
				time.Sleep(commit)
			}
		}
		nodes, _ := startCluster(t, 3, func(c *Config) {
			c.Timing = Timing{}
			c.disk = func(below raft.LogStore) raft.LogStore { return slowDisk{LogStore: below, delay: delay} }
			c.votes = func(below raft.StableStore) raft.StableStore { return slowDisk{StableStore: below, delay: delay} }
		})
		for _, n := range nodes {
			awaitUpToDate(t, n)
		}
		at := leaderOf(t, nodes)
		c := client(t, addresses(nodes)...)
		crash(t, nodes[at])
		slow.Store(true)
		defer func() {
			slow.Store(false)
			time.Sleep(commit) // Close may wait for a write on a mutex, which would stop the clock
		}()
		leaderOf(t, nodes)
		create(t, c, "v", block.MiB)
	})
}
