package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
)

const (
	// stallTimeout is how long a request may go without transferring a byte (K41).
	stallTimeout = 20 * time.Second
	// stallCheck is how often progress is sampled.
	stallCheck = 2 * time.Second
	// forwardRate is the speed, in bytes per second, at which a buffering proxy is assumed to
	// forward an upload. Such a proxy shows no progress meanwhile, so the wait for the reply is
	// extended by the body's size divided by this rate.
	forwardRate = 128 * block.KiB
	// idleConnections is enough for the most concurrent requests of any operation: backup list reads
	// 32 packs of each of 16 volumes. With fewer, each burst would connect and shake hands again.
	idleConnections = 512
)

var errStalled = errors.New("timed out")

// watchedClient is an HTTP client that cancels requests which stop making progress. It sets no
// limit on their total time, so a slow link delays uploads but does not restart them.
type watchedClient struct {
	next  aws.HTTPClient
	clock clock.Clock
}

// newWatchedClient builds on the SDK's client, which carries the CA bundle.
func newWatchedClient(base aws.HTTPClient, c clock.Clock) watchedClient {
	b, ok := base.(*awshttp.BuildableClient)
	if !ok {
		b = awshttp.NewBuildableClient()
	}
	return watchedClient{clock: c, next: b.WithTransportOptions(func(t *http.Transport) {
		t.MaxIdleConns, t.MaxIdleConnsPerHost = idleConnections, idleConnections
		// Use HTTP/1.1, which has one request per connection at a time. The socket's byte counts
		// then measure that request's progress, and cancelling the request closes a dead
		// connection.
		t.Protocols, t.TLSNextProto, t.ForceAttemptHTTP2 = new(http.Protocols), nil, false
		t.Protocols.SetHTTP1(true)
		if t.TLSClientConfig != nil {
			t.TLSClientConfig.NextProtos = nil
		}
	})}
}

// Do implements aws.HTTPClient. The request is watched until its response body is closed.
func (c watchedClient) Do(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	p := new(progress)
	forward := time.Duration(max(r.ContentLength, 0)/int64(forwardRate)) * time.Second
	r = r.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:      func(i httptrace.GotConnInfo) { p.conn.Store(&i.Conn) },
		WroteRequest: func(httptrace.WroteRequestInfo) { p.extra.Store(int64(forward)) },
	}))
	if r.Body != nil && r.Body != http.NoBody {
		r.Body = &countedBody{r.Body, p, func() {}}
	}
	go p.watch(ctx, c.clock, cancel)
	resp, err := c.next.Do(r)
	if err != nil {
		if cause := context.Cause(ctx); errors.Is(cause, errStalled) {
			err = &url.Error{Op: r.Method, URL: r.URL.Redacted(), Err: cause}
		}
		cancel(nil)
		return nil, err
	}
	p.extra.Store(0)
	resp.Body = &countedBody{resp.Body, p, func() { cancel(nil) }}
	return resp, nil
}

// progress tracks the bytes that one HTTP request has transferred, to detect a stall.
type progress struct {
	bytes atomic.Uint64 // read from the request and response bodies
	conn  atomic.Pointer[net.Conn]
	extra atomic.Int64 // a time.Duration added to stallTimeout
}

func (p *progress) watch(ctx context.Context, c clock.Clock, cancel context.CancelCauseFunc) {
	timer := c.NewTimer(stallCheck)
	defer timer.Stop()
	var last uint64
	for idle := time.Duration(0); ; timer.Reset(stallCheck) {
		select {
		case <-ctx.Done():
			return
		case <-timer.C():
		}
		if now := p.bytes.Load() + p.socketBytes(); now != last {
			last, idle = now, 0
		} else if idle += stallCheck; idle >= stallTimeout+time.Duration(p.extra.Load()) {
			cancel(fmt.Errorf("%w: the store does not answer (no progress for %v)", errStalled, idle))
			return
		}
	}
}

// socketBytes returns how many bytes the peer has acknowledged or sent, or zero if that is
// unknown. Reads of the request body are not enough: the kernel buffers megabytes, which take
// minutes to drain on a slow link.
func (p *progress) socketBytes() (n uint64) {
	at := p.conn.Load()
	if at == nil {
		return 0
	}
	conn := *at
	for t, ok := conn.(*tls.Conn); ok; t, ok = conn.(*tls.Conn) { // twice through an HTTPS proxy
		conn = t.NetConn()
	}
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // fails only if the connection is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n = info.Bytes_acked + info.Bytes_received
		}
	})
	return n
}

// countedBody wraps an HTTP body and counts the bytes read from it, to detect a stalled request.
type countedBody struct {
	body     io.ReadCloser
	progress *progress
	closed   func()
}

// Read implements io.Reader.
func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.progress.bytes.Add(uint64(max(n, 0)))
	return n, err
}

// Close implements io.Closer.
func (b *countedBody) Close() error {
	defer b.closed()
	return b.body.Close()
}
