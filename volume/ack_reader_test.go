package volume

import (
	"errors"
	"io"
	"net"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/wire"
)

// stream is a record connection that an ack reader reads, together with its peer's end.
type stream struct {
	nc     *net.TCPConn
	theirs net.Conn
	over   chan error // receives the result of take
}

func newTestAckReader(t *testing.T) *ackReader {
	t.Helper()
	acks, err := newAckReader()
	if err != nil {
		t.Fatal(err)
	}
	over := make(chan struct{})
	go func() { defer close(over); acks.run() }()
	t.Cleanup(func() {
		if err := acks.set.Close(); err != nil {
			t.Error(err)
		}
		<-over
	})
	return acks
}

// sockets returns the two ends of a connection.
func sockets(t *testing.T) (ours *net.TCPConn, theirs net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if theirs, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(); theirs.Close() })
	return conn.(*net.TCPConn), theirs
}

// connect hands a new connection to the ack reader. ahead is data that the peer sent along with its
// handshake.
func connect(t *testing.T, acks *ackReader, ahead []byte) stream {
	t.Helper()
	ours, theirs := sockets(t)
	s := stream{ours, theirs, make(chan error, 1)}
	r := wire.NewReader(s.nc)
	if len(ahead) > 0 {
		s.send(t, ahead)
		if err := r.Fetch(); err != nil {
			t.Fatal(err)
		}
	}
	go func() {
		_, err := acks.serve(&link{}, s.nc, r)
		s.over <- err
	}()
	return s
}

func (s *stream) send(t *testing.T, p []byte) {
	t.Helper()
	if _, err := s.theirs.Write(p); err != nil {
		t.Fatal(err)
	}
}

// ended waits for take to return, and returns its error.
func (s *stream) ended(t *testing.T) error {
	t.Helper()
	select {
	case err := <-s.over:
		return err
	case <-clock.Real().After(testTimeout):
		t.Fatal("the connection is still being read")
		return nil
	}
}

// invalidFrame returns a frame that is invalid on a record connection.
func invalidFrame() []byte {
	m := wire.Ping{}
	return m.Append(nil, 1)
}

// TestAckReaderIsolatesBadConnection checks that bad input or the end of one connection does not
// affect the ack reader's other connections.
func TestAckReaderIsolatesBadConnection(t *testing.T) {
	t.Parallel()
	acks := newTestAckReader(t)
	steady := connect(t, acks, nil)
	refuse := wire.Refuse{Kind: block.Unavailable, Message: "unrouted"}
	for name, c := range map[string]struct {
		do   func(s *stream)
		want error
	}{
		"garbage":                        {func(s *stream) { s.send(t, make([]byte, wire.HeaderSize)) }, block.Invalid},
		"a strange frame":                {func(s *stream) { s.send(t, invalidFrame()) }, block.Invalid},
		"the peer closed the connection": {func(s *stream) { s.theirs.Close() }, io.EOF},
		"EOF within a frame":             {func(s *stream) { s.send(t, invalidFrame()[:5]); s.theirs.Close() }, io.ErrUnexpectedEOF},
		"closed locally":                 {func(s *stream) { hangUp(s.nc) }, io.EOF},
	} {
		s := connect(t, acks, nil)
		s.send(t, refuse.Append(nil, 7)) // for a group that no longer exists
		c.do(&s)
		if err := s.ended(t); !errors.Is(err, c.want) {
			t.Errorf("%s: ended with %v, want %v", name, err, c.want)
		}
		select {
		case err := <-steady.over:
			t.Fatalf("%s: another connection ended as well, with %v", name, err)
		default:
		}
	}
	steady.send(t, invalidFrame()) // it is still being read
	if err := steady.ended(t); !errors.Is(err, block.Invalid) {
		t.Errorf("the other one ended with %v, want kind invalid", err)
	}
	if n := len(acks.mu.streams); n != 0 {
		t.Errorf("%d connections are still kept", n)
	}
}

// TestAckReaderHandlesBufferedFrames checks that data buffered during the handshake is processed.
// It has left the socket, so the poller would never report it.
func TestAckReaderHandlesBufferedFrames(t *testing.T) {
	t.Parallel()
	s := connect(t, newTestAckReader(t), invalidFrame())
	if err := s.ended(t); !errors.Is(err, block.Invalid) {
		t.Errorf("ended with %v, want kind invalid", err)
	}
}

// TestAckReaderKeepsPartialFrame checks that a partial frame is kept until the rest arrives.
func TestAckReaderKeepsPartialFrame(t *testing.T) {
	t.Parallel()
	s := connect(t, newTestAckReader(t), nil)
	refuse := wire.Refuse{Kind: block.Unavailable, Message: "unrouted"}
	frames := append(refuse.Append(nil, 7), invalidFrame()...)
	for i := range frames {
		select {
		case err := <-s.over:
			t.Fatalf("ended after %d bytes of %d, with %v", i, len(frames), err)
		default:
		}
		s.send(t, frames[i:i+1])
	}
	if err := s.ended(t); !errors.Is(err, block.Invalid) {
		t.Errorf("ended with %v, want kind invalid", err)
	}
}

// TestStoppedAckReaderRefusesConnections checks that an ack reader that has stopped ends its
// connections and accepts no new ones.
func TestStoppedAckReaderRefusesConnections(t *testing.T) {
	t.Parallel()
	acks, err := newAckReader()
	if err != nil {
		t.Fatal(err)
	}
	s := connect(t, acks, nil)
	eventually(t, "the connection to be registered", func() bool {
		acks.mu.Lock()
		defer acks.mu.Unlock()
		return len(acks.mu.streams) == 1
	})
	if err := acks.set.Close(); err != nil {
		t.Fatal(err)
	}
	acks.run()
	if !acks.stopped() {
		t.Error("an ack reader whose poll set is closed is not reported as stopped")
	}
	late := connect(t, acks, nil)
	for _, x := range []stream{s, late} {
		if err := x.ended(t); !errors.Is(err, block.Closed) {
			t.Errorf("ended with %v, want kind closed", err)
		}
	}
}
