//go:build system

package attach

import (
	"context"
	"net"
	"sync"
	"testing"
)

// link is a way to a gateway that can be cut: what is sent then gets no answer, as on a network
// that has failed.
type link struct {
	listener net.Listener
	tasks    sync.WaitGroup

	mu struct {
		sync.Mutex
		whole    chan struct{} // closed: it carries
		requests chan struct{} // closed: it carries more than the first words of a client
		held     chan struct{} // closed when it has held back a request
	}
}

func newLink(t *testing.T, to string) *link {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	k := &link{listener: l}
	k.mend()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(func() { cancel(); l.Close(); k.tasks.Wait() })
	k.tasks.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			k.tasks.Go(func() { k.carry(ctx, c, to) })
		}
	})
	return k
}

func (k *link) cut() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.whole = make(chan struct{})
}

// holdRequests has the link carry the handshake of a connection, and nothing that the client says
// after it. What is returned is closed when there was something.
func (k *link) holdRequests() (held <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.requests, k.mu.held = make(chan struct{}), make(chan struct{})
	return k.mu.held
}

// mend has what waits go on.
func (k *link) mend() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range []*chan struct{}{&k.mu.whole, &k.mu.requests} {
		if *c == nil {
			*c = make(chan struct{})
		}
		select {
		case <-*c:
		default:
			close(*c)
		}
	}
}

// pass waits until the link carries what was said.
func (k *link) pass(ctx context.Context, isRequest bool) {
	k.mu.Lock()
	whole, requests, held := k.mu.whole, k.mu.requests, k.mu.held
	k.mu.Unlock()
	if isRequest {
		select {
		case <-requests:
		default:
			k.tell(held)
		}
		wait(ctx, requests)
	}
	wait(ctx, whole)
}

func (k *link) tell(held chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	select {
	case <-held:
	default:
		close(held)
	}
}

func wait(ctx context.Context, c <-chan struct{}) {
	select {
	case <-c:
	case <-ctx.Done():
	}
}

func (k *link) carry(ctx context.Context, client net.Conn, to string) {
	defer client.Close()
	server, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer server.Close()
	stop := context.AfterFunc(ctx, func() { client.Close(); server.Close() })
	defer stop()
	var both sync.WaitGroup
	both.Go(func() { k.copy(ctx, server, client, true) })
	both.Go(func() { k.copy(ctx, client, server, false) })
	both.Wait()
}

// copy carries one direction. The helper says all of its handshake at once.
func (k *link) copy(ctx context.Context, to, from net.Conn, fromClient bool) {
	defer to.Close()
	p := make([]byte, 64<<10)
	for first := true; ; first = false {
		n, err := from.Read(p)
		k.pass(ctx, fromClient && !first && n > 0)
		if _, failed := to.Write(p[:n]); err != nil || failed != nil {
			return
		}
	}
}
