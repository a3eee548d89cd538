package s3

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"runtime"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
)

// tick lets the watchdog of the only request take one sample. It reports false if the request ended.
func tick(ended context.Context, c *clock.Fake) bool {
	if c.AwaitRunning(ended, 1) != nil {
		return false
	}
	c.Advance(stallCheck)
	return c.AwaitRunning(ended, 1) == nil
}

// start runs a request. The returned context ends with it, and has its error as the cause.
func start(t *testing.T, request func() error) context.Context {
	ended, end := context.WithCancelCause(t.Context())
	go func() { end(request()) }()
	return ended
}

func TestK41StalledRequestsTimeOut(t *testing.T) {
	for _, verb := range []string{"put", "get", "list"} {
		c, arrived := clock.NewFake(time.Time{}), make(chan struct{})
		s := serve(t, c, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if verb == "get" { // it stalls in the middle of the body
				w.Header().Set("Content-Range", "bytes 0-9/10")
				_, _ = w.Write([]byte("01234"))
				_ = http.NewResponseController(w).Flush()
			}
			close(arrived)
			<-r.Context().Done()
		})
		ended := start(t, func() (err error) {
			switch verb {
			case "put":
				err = s.Put(t.Context(), "a", []byte("x"))
			case "get":
				_, err = s.Get(t.Context(), "a", 0, 10)
			default:
				_, _, err = s.List(t.Context(), "", "")
			}
			return err
		})
		<-arrived
		for tick(ended, c) {
			if c.Elapsed() > 5*stallTimeout {
				t.Fatalf("%s: still waiting after %v", verb, c.Elapsed())
			}
		}
		if err := context.Cause(ended); !errors.Is(err, errStalled) || block.KindOf(err) != block.Unavailable || c.Elapsed() < stallTimeout {
			t.Errorf("%s: after %v: %v", verb, c.Elapsed(), err)
		}
		if halved := s.puts.limit == maxPuts/2; halved != (verb == "put") {
			t.Errorf("%s: the limit is %d", verb, s.puts.limit)
		}
	}
}

// TestK41SlowUploadIsNotRestarted reads no body, as when the kernel has buffered all of it, so
// only the kernel's counters show progress.
func TestK41SlowUploadIsNotRestarted(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	sender, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer sender.Close()
	receiver, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer receiver.Close()
	c, p := clock.NewFake(time.Time{}), new(progress)
	p.conn.Store(&sender)
	watched, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	go p.watch(watched, c, cancel)
	for c.Elapsed() < 10*stallTimeout {
		before := p.socketBytes()
		if _, err := sender.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if _, err := receiver.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(time.Minute); p.socketBytes() == before; runtime.Gosched() {
			if time.Now().After(end) {
				t.Fatal("the acknowledgement was not counted")
			}
		}
		for range stallTimeout/stallCheck - 1 {
			if !tick(watched, c) {
				t.Fatalf("after %v: %v", c.Elapsed(), context.Cause(watched))
			}
		}
	}
}

func TestK41SlowDownloadCompletes(t *testing.T) {
	c, next := clock.NewFake(time.Time{}), make(chan struct{})
	s := serve(t, c, func(w http.ResponseWriter, _ *http.Request) {
		for range next {
			_, _ = w.Write([]byte("x"))
			_ = http.NewResponseController(w).Flush()
		}
	})
	defer close(next)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.at.Endpoint, nil)
	if err != nil {
		t.Fatal(err)
	}
	go func() { next <- struct{}{} }()
	resp, err := s.client.Options().HTTPClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	deadline, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for c.Elapsed() < 10*stallTimeout {
		if _, err := resp.Body.Read(make([]byte, 1)); err != nil || !tick(deadline, c) {
			t.Fatalf("after %v: %v", c.Elapsed(), err)
		}
		next <- struct{}{}
	}
}
