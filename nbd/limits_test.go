package nbd_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/nbd/nbdtest"
)

// A connection never has more than ConnRequests requests in flight.
func TestBoundRequestsInFlight(t *testing.T) {
	t.Parallel()
	held := make(chan *nbd.Request, 100)
	var inFlight, most guarded[int]
	s, _ := serve(t, func(c *nbd.Config, b *nbdtest.Backend) {
		c.ConnRequests = 5
		b.Hook = func(r *nbd.Request) bool {
			inFlight.update(func(n *int) { *n++ })
			most.update(func(m *int) { *m = max(*m, inFlight.get()) })
			held <- r
			return true
		}
	})
	c := session(t, s, "disk")
	var all []byte
	for i := range 20 {
		all = cat(all, u32(0x25609513), u16(0), u16(trim), u64(uint64(i)), u64(0), u32(4096))
	}
	c.put(all) // one write, so that they all arrive together
	until(t, "five requests are in flight", func() bool { return inFlight.get() == 5 })
	for i := range 20 {
		r := <-held
		inFlight.update(func(n *int) { *n-- })
		r.Complete(nil)
		c.wantSimple(uint64(i), nbd.OK)
	}
	if n := most.get(); n != 5 {
		t.Errorf("%d requests were in flight, want at most 5", n)
	}
}

// A connection never has more than ConnBytes bytes in flight.
func TestBoundBytesInFlight(t *testing.T) {
	t.Parallel()
	held := make(chan *nbd.Request, 100)
	s, _ := serve(t, func(c *nbd.Config, b *nbdtest.Backend) {
		c.ConnBytes = nbd.MaxPayload
		holding(held)(c, b)
	})
	c := session(t, s, "disk")
	const n = 10 << 20 // is charged 16 MiB
	for i := range 6 {
		c.request(0, read, uint64(i), 0, n, nil)
	}
	for i := range 6 {
		r := <-held
		if got := s.Server.Stats().InFlight; got > nbd.MaxPayload {
			t.Fatalf("%v are in use, want at most %v", got, nbd.MaxPayload)
		}
		r.Complete(nil)
		c.wantSimple(uint64(i), nbd.OK)
		c.take(n)
	}
	until(t, "all memory is back", func() bool { return s.Server.Stats().InFlight == 0 })
}

// stuckClients connects n clients that each request 512 MiB, and read no replies.
func stuckClients(t *testing.T, s *nbdtest.Running, n int) []*client {
	var stuck []*client
	for range n {
		c := session(t, s, "disk")
		stuck = append(stuck, c)
		var all []byte
		for i := range 64 {
			all = cat(all, u32(0x25609513), u16(0), u16(read), u64(uint64(i)), u64(0), u32(8<<20))
		}
		c.put(all) // one write, because the server stops reading
	}
	return stuck
}

// A few clients that do not read their replies block only themselves, and are not disconnected.
func TestStuckClientsBlockOnlyThemselves(t *testing.T) {
	t.Parallel()
	const total = 256 * block.MiB
	s, b := serve(t, func(c *nbd.Config, _ *nbdtest.Backend) { c.ConnBytes, c.ServerBytes = 64*block.MiB, total })
	b.Disk("disk").Write(0, pattern(1, 8<<20))
	stuck := stuckClients(t, s, 3)
	until(t, "they have taken most of the memory", func() bool { return s.Server.Stats().InFlight > total/2 })
	good := session(t, s, "disk")
	for i := range 100 {
		p := pattern(byte(i), 64<<10)
		good.do(0, write, 16<<20, 64<<10, p, nbd.OK)
		good.read(16<<20, 64<<10)
		if n := s.Server.Stats().InFlight; n > total {
			t.Fatalf("%v are in use, want at most %v", n, total)
		}
	}
	good.read(0, 8<<20)
	for _, c := range stuck { // the clients resume, and get all their replies
		for i := range 64 {
			c.SetDeadline(time.Now().Add(testWait)) // all replies together can take longer
			c.wantSimple(uint64(i), nbd.OK)
			if _, err := io.CopyN(io.Discard, c, 8<<20); err != nil {
				t.Fatal(err)
			}
		}
	}
	until(t, "all memory is back", func() bool { return s.Server.Stats().InFlight == 0 })
}

// If stuck clients use up the memory that others are waiting for, they are disconnected. Clients
// that read their replies are not. It runs in virtual time, because a starved client would look stuck.
func TestManyStuckClientsAreDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 128 * block.MiB
		s, b := serveVirtual(t, func(c *nbd.Config, _ *nbdtest.Backend) { c.ConnBytes, c.ServerBytes = 64*block.MiB, total })
		nbd.SetStallTimeForTesting(s.Server, 200*time.Millisecond)
		b.Disk("disk").Write(0, pattern(1, 8<<20))
		stuckClients(t, s, 8)
		until(t, "they have taken most of the memory", func() bool { return s.Server.Stats().InFlight > total/2 })
		good := session(t, s, "disk")
		for range 3 {
			good.do(0, write, 0, uint32(nbd.MaxPayload), make([]byte, nbd.MaxPayload), nbd.OK)
			good.read(0, uint32(nbd.MaxPayload))
		}
		if n := s.Server.Stats().Conns; n == 9 {
			t.Error("no connection was closed")
		}
	})
}

// Small unread replies are bounded too, by the limit on requests.
func TestStuckClientOfSmallReplies(t *testing.T) {
	t.Parallel()
	s, _ := serve(t, nil)
	c := session(t, s, "disk")
	sent := make(chan error, 1)
	go func() {
		p := cat(u32(0x25609513), u16(0), u16(99), u64(1), u64(0), u32(0))
		var many []byte
		for range 1000 {
			many = append(many, p...)
		}
		c.SetWriteDeadline(time.Now().Add(2 * time.Second))
		for {
			if _, err := c.Write(many); err != nil {
				sent <- err
				return
			}
		}
	}()
	if err := <-sent; err == nil {
		t.Error("requests are accepted without limit, although no reply is read")
	}
}

// In steady state, neither a request nor its reply allocates.
func TestSteadyStateDoesNotAllocate(t *testing.T) {
	s, b := serve(t, nil)
	b.Disk("disk").Write(0, pattern(1, 1<<20))
	for name, c := range map[string]*client{
		"simple":     session(t, s, "disk"),
		"structured": session(t, s, "disk", withStructured),
	} {
		readReply := 16
		if name == "structured" {
			readReply = 28
		}
		reqs := cat(
			u32(0x25609513), u16(0), u16(read), u64(1), u64(4096), u32(4096),
			u32(0x25609513), u16(0), u16(write), u64(2), u64(8192), u32(4096), pattern(2, 4096),
			u32(0x25609513), u16(0), u16(read), u64(3), u64(16384), u32(4096),
		)
		replies := make([]byte, 2*(readReply+4096)+16)
		got := testing.AllocsPerRun(500, func() {
			if _, err := c.Write(reqs); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(c, replies); err != nil {
				t.Fatal(err)
			}
		})
		if limit := 0.0; got > limit && !raceEnabled {
			t.Errorf("%s replies: %v allocations for three requests, want %v", name, got, limit)
		}
	}
}
