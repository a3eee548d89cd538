package raftnode

import (
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// disk is the disk below a member's log, which can be full, or hang.
type disk struct {
	raft.LogStore
	full    atomic.Bool
	refused atomic.Int64
	dither  func()       // before it refuses; set before full
	frozen  sync.RWMutex // held for writing as long as the disk hangs
}

func (d *disk) StoreLogs(logs []*raft.Log) error {
	d.frozen.RLock()
	defer d.frozen.RUnlock()
	if d.full.Load() {
		d.dither()
		d.refused.Add(1)
		return syscall.ENOSPC
	}
	return d.LogStore.StoreLogs(logs)
}

func (d *disk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// growOnDisks is grow with a disk below each log.
func growOnDisks(t *testing.T, count int, change func(*Config)) ([]*Node, []*disk) {
	t.Helper()
	var disks []*disk
	nodes, _ := grow(t, count, func(c *Config) {
		d := &disk{}
		disks = append(disks, d)
		c.disk = func(below raft.LogStore) raft.LogStore {
			d.LogStore = below
			return d
		}
		if change != nil {
			change(c)
		}
	})
	return nodes, disks
}

// busy has callers change the metadata until the test ends, or until stop is called.
func busy(t *testing.T, c *metadata.Client, v metadata.Volume, callers int) (stop func()) {
	t.Helper()
	var all sync.WaitGroup
	done := make(chan struct{})
	for range callers {
		all.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				_, _ = c.OpenVolume(within(t), metadata.OpenRequest{Volume: v.ID.String(), Gateway: "g"}) // each is a command
			}
		})
	}
	stop = sync.OnceFunc(func() { close(done); all.Wait() })
	t.Cleanup(stop)
	return stop
}

// H16: a follower whose disk is full for a moment, while there is much to write,
// catches up as soon as there is room. The disk refuses late: the leader has more to
// send by then.
func TestH16FollowerCatchesUpAfterAFullDisk(t *testing.T) {
	t.Parallel()
	nodes, disks := growOnDisks(t, 3, nil)
	c := client(t, addresses(nodes)...)
	busy(t, c, create(t, c, "v", block.MiB), 8)
	lead := leaderOf(t, nodes)
	at := (lead + 1) % len(nodes)
	disks[at].dither = func() {
		from := nodes[lead].raft.LastIndex()
		soon(time.Second, func() bool { return nodes[lead].raft.LastIndex() > from+3 })
	}
	for range 10 {
		before := disks[at].refused.Load()
		disks[at].full.Store(true)
		eventually(t, "an append is refused", func() bool { return disks[at].refused.Load() > before })
		disks[at].full.Store(false)
		agreed := nodes[lead].raft.CommitIndex()
		eventually(t, "the follower catches up", func() bool { return nodes[at].raft.AppliedIndex() >= agreed })
	}
}

// H15: nobody can take over from a lone member. It serves what needs no disk.
func TestH15LoneMemberGoesOn(t *testing.T) {
	t.Parallel()
	nodes, disks := growOnDisks(t, 1, func(c *Config) { c.Timing.DiskHangs = 50 * time.Millisecond })
	c := client(t, nodes[0].Addr())
	daemon := newDaemon(t, c, "a1")
	thaw := freeze(t, disks[0])
	created := make(chan error, 1)
	go func() {
		_, err := c.CreateVolume(within(t), spec("v", block.MiB))
		created <- err
	}()
	eventually(t, "the write takes too long", nodes[0].watchdog.hangs)
	daemon.beat(nil)
	thaw()
	if err := <-created; err != nil {
		t.Error(err)
	}
	if took := nodes[0].watchdog.longestWrite(); took < 50*time.Millisecond {
		t.Errorf("the longest write took %v", took)
	}
}

// H15: as long as its disk hangs a leader serves nobody, also if nobody else is elected.
// Then it begins anew: it has heard nobody meanwhile, and takes no node for dead.
func TestH15HungLeaderServesNobody(t *testing.T) {
	t.Parallel()
	nodes, disks := growOnDisks(t, 2, func(c *Config) { c.Timing.DiskHangs = 100 * time.Millisecond })
	at := leaderOf(t, nodes)
	newDaemon(t, client(t, addresses(nodes)...), "a1")
	before := nodes[at].lead.serving()
	thaw := freeze(t, disks[at])
	go func() { _, _ = nodes[at].propose(within(t), upsertMember(nodes[at].self())) }()
	eventually(t, "the write takes too long", nodes[at].watchdog.hangs)
	if !soon(10*time.Second, func() bool { return nodes[at].lead.serving() == 0 }) {
		t.Fatal("the leader goes on serving")
	}
	if nodes[at].raft.State() != raft.Leader {
		t.Error("Raft has noticed by itself: this test shows nothing")
	}
	thaw()
	if again := leaderOf(t, nodes); again == at && nodes[at].lead.serving() == before {
		t.Error("it goes on with what it heard before")
	}
}

// freeze has a disk hang until thaw is called, or until the test ends.
func freeze(t *testing.T, d *disk) (thaw func()) {
	t.Helper()
	d.frozen.Lock()
	thaw = sync.OnceFunc(d.frozen.Unlock)
	t.Cleanup(thaw)
	return thaw
}

// H17: a member whose disk hangs ends all the same.
func TestH17CloseDoesNotWaitForTheDisk(t *testing.T) {
	t.Parallel()
	nodes, disks := growOnDisks(t, 1, nil)
	thaw := freeze(t, disks[0])
	go func() { _, _ = nodes[0].propose(within(t), upsertMember(nodes[0].self())) }()
	eventually(t, "a write is under way", func() bool { return nodes[0].watchdog.longestWrite() > 100*time.Millisecond })
	begin := time.Now()
	err := nodes[0].Close()
	if took := time.Since(begin); took > closeTimeout+time.Second || block.KindOf(err) != block.Unavailable {
		t.Errorf("closed after %v: %v", took, err)
	}
	thaw()
	eventually(t, "the folder is free when the disk goes on", func() bool {
		f, err := openFolder(nodes[0].cfg.Dir)
		return err == nil && f.close() == nil
	})
}
