package memnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/testutil"
)

func connect(t *testing.T) (client, server net.Conn) {
	t.Helper()
	n := New()
	l, err := n.Listen("127.0.0.1:0")
	testutil.Must(t, err)
	client, err = n.Dial(t.Context(), l.Addr().String())
	testutil.Must(t, err)
	server, err = l.Accept()
	testutil.Must(t, err)
	return client, server
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestEchoWithHalfClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := connect(t)
		go func() {
			all, _ := io.ReadAll(server)
			server.Write(all)
			server.Close()
		}()
		sent, began := bytes.Repeat([]byte("abc"), bufferBytes), time.Now()
		_, err := client.Write(sent)
		testutil.Must(t, errors.Join(err, client.(*Conn).CloseWrite()))
		if got, err := io.ReadAll(client); err != nil || !bytes.Equal(got, sent) || time.Since(began) < 2*latency {
			t.Errorf("%d of %d bytes came back after %v: %v", len(got), len(sent), time.Since(began), err)
		}
	})
}

func TestDeadlineAndCloseEndWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := connect(t)
		buf := make([]byte, bufferBytes+1)
		client.SetReadDeadline(time.Now().Add(time.Second))
		client.SetWriteDeadline(time.Now().Add(time.Minute))
		_, err := client.Read(buf)
		wantError(t, err, os.ErrDeadlineExceeded)
		_, err = client.Write(buf)
		wantError(t, err, os.ErrDeadlineExceeded)

		client.SetDeadline(time.Time{})
		time.AfterFunc(time.Hour, func() { client.Close() })
		_, err = client.Read(buf)
		wantError(t, err, net.ErrClosed)
		_, err = server.Write(buf)
		wantError(t, err, syscall.EPIPE)
	})
}

func TestListenerOwnsItsPort(t *testing.T) {
	n := New()
	addr := n.Reserve().String()
	for range 2 {
		_, err := n.Dial(t.Context(), addr)
		wantError(t, err, syscall.ECONNREFUSED)
		l, err := n.Listen(addr)
		testutil.Must(t, err)
		_, err = n.Listen(addr)
		wantError(t, err, syscall.EADDRINUSE)
		pending, err := n.Dial(t.Context(), addr)
		testutil.Must(t, errors.Join(err, l.Close()))
		_, err = pending.Read(make([]byte, 1))
		wantError(t, err, io.EOF)
		_, err = l.Accept()
		wantError(t, err, net.ErrClosed)
	}
}
