package fdlimit

import (
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/testutil"
)

// TestClientsLeaveTheReserveAlone opens 200 descriptors. With a limit of 260, the reserve is 65. A
// new connection falls in its lower half, so it is refused for a client but accepted for a peer.
func TestClientsLeaveTheReserveAlone(t *testing.T) {
	for range 200 {
		f, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
	}
	for _, c := range []struct {
		name  string
		door  Class
		limit int
		in    bool
	}{
		{"a client where there are many", Clients, 10_000, true},
		{"a client at the reserve", Clients, 260, false},
		{"a peer at the reserve", Peers, 260, true},
		{"a peer at its half", Peers, 220, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			g := guard(l, c.door, slog.New(slog.DiscardHandler), c.limit)
			got := make(chan net.Conn, 1)
			go func() {
				nc, err := g.Accept()
				if err == nil {
					got <- nc
				}
				close(got)
			}()
			nc, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			_ = nc.SetReadDeadline(time.Now().Add(testutil.Patience()))
			if !c.in {
				if _, err := nc.Read(make([]byte, 1)); err != io.EOF {
					t.Fatalf("a connection that takes the reserve is not closed: %v", err)
				}
				l.Close()
			}
			in, ok := <-got
			if ok {
				in.Close()
			}
			if ok != c.in {
				t.Fatalf("the connection got in: %v, not %v", ok, c.in)
			}
		})
	}
}

func TestShares(t *testing.T) {
	for _, c := range []struct{ limit, stores, reserve, files int }{
		{160, 6, 40, 8},
		{1024, 1, 256, 256},
		{1024, 6, 256, 42},
		{65536, 1, 1024, 16384},
		{524288, 1, 1024, 16384},
	} {
		if r, f := reserve(c.limit), forFiles(c.limit, c.stores); r != c.reserve || f != c.files {
			t.Errorf("limit %d, %d stores: reserve %d, files %d, not %d and %d", c.limit, c.stores, r, f, c.reserve, c.files)
		}
	}
	if n := Enough(65536); forFiles(n, 1) != maxFiles || Enough(1000) != 4000 {
		t.Errorf("a limit of %d is too low for 65,536 files", n)
	}
}
