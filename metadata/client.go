package metadata

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/trust"
	"github.com/sextantdisk/sextant/metadata/access"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Bounds of the client's patience.
const (
	defaultTimeout = 30 * time.Second
	defaultAttempt = 5 * time.Second
	// silentAfter is after which a member counts as silent that has not answered a call.
	silentAfter  = time.Second
	backoffFirst = 10 * time.Millisecond
	backoffMax   = 500 * time.Millisecond
	// hopsMax bounds the redirects that are followed without a pause.
	hopsMax = 3
	// explainedFor is how long a living member's explanation is reported instead of the network errors of dead ones.
	explainedFor = time.Minute
)

// Options of a Client. Zero values stand for the defaults.
type Options struct {
	// Timeout bounds a call whose context has no deadline (30 s).
	Timeout time.Duration
	// Attempt bounds one attempt of a call at one member (5 s).
	Attempt time.Duration
	// Waits, if not nil, is told why no leader has answered, before each pause
	// of a call.
	Waits func(reason string)
	// Peers proves to the members who calls, and judges them; nil: without TLS.
	Peers *trust.Peers
	// Dialer, if not nil, opens the connections to members in place of TCP.
	Dialer func(ctx context.Context, addr string) (net.Conn, error)
	// Conn, if not nil, receives the calls for the leader in place of the members, and each call is
	// made only once. Simulations use it to run a client without a network.
	Conn grpc.ClientConnInterface
}

// Client calls the metadata service; its calls are sorted by who makes them.
// All methods may be called from any goroutine. Besides those named, every
// call may return the kinds Unavailable (no leader answered in time),
// Version (the other side is of another version) and Closed.
type Client struct {
	*link
	GatewayCalls
	DaemonCalls
	VolumeCalls
	ClusterCalls
}

// GatewayCalls are those of who has a volume open, or opens it.
type GatewayCalls struct {
	link     *link
	renewals *renewals
}

// DaemonCalls are those of segment daemons.
type DaemonCalls struct {
	link    *link
	session Session
}

// VolumeCalls are those of who manages volumes, their snapshots and their owners.
type VolumeCalls struct{ link *link }

// ClusterCalls are those of who runs the cluster: its members, nodes, copies and settings.
type ClusterCalls struct{ link *link }

// link leads to the metadata service. It finds the leader among the members,
// follows it, and repeats calls that met no leader until the context ends.
type link struct {
	opts    Options
	seen    *seen
	pool    *pool
	meeting sync.Mutex // held while the client looks which cluster is its own
}

// Dial makes a client for the members at addrs (HOST:PORT; some suffice, the
// others are found). It does not connect yet. Error kind: Invalid.
func Dial(addrs []string, opts Options) (*Client, error) {
	if len(addrs) == 0 {
		return nil, block.Errorf(block.Invalid, "no address of the metadata service was given")
	}
	if len(addrs) > knownMax {
		return nil, block.Errorf(block.Invalid, "%d addresses of the metadata service were given, more than %d", len(addrs), knownMax)
	}
	for _, a := range addrs {
		if err := CheckAddress("metadata address", a); err != nil {
			return nil, err
		}
	}
	if opts.Timeout <= 0 {
		opts.Timeout = defaultTimeout
	}
	if opts.Attempt <= 0 {
		opts.Attempt = defaultAttempt
	}
	known := &seen{}
	l := &link{opts: opts, seen: known, pool: newPool(addrs, known, access.Credentials(opts.Peers, nil, nil))}
	l.pool.dialer = opts.Dialer
	return &Client{
		link:         l,
		GatewayCalls: GatewayCalls{link: l, renewals: &renewals{link: l}},
		DaemonCalls:  DaemonCalls{link: l, session: NewSession()},
		VolumeCalls:  VolumeCalls{link: l},
		ClusterCalls: ClusterCalls{link: l},
	}, nil
}

// Peers is what the client proves to others of the cluster who calls with; nil: without TLS.
func (l *link) Peers() *trust.Peers { return l.opts.Peers }

// Close ends all connections; calls under way fail. It is idempotent.
func (l *link) Close() error { return l.pool.close() }

// method is a call of the generated client, as a method expression.
type method[Req, Reply any] func(pb.MetadataClient, context.Context, *Req, ...grpc.CallOption) (*Reply, error)

// call runs one method at the leader, wherever it is.
func call[Req, Reply any](ctx context.Context, l *link, m method[Req, Reply], req *Req) (*Reply, error) {
	return callLeader(ctx, l, func(ctx context.Context, conn grpc.ClientConnInterface) (*Reply, error) {
		return m(pb.NewMetadataClient(conn), ctx, req)
	})
}

// Invoke calls a gRPC method, given by its full name, at the leader. Like every call it is repeated
// until a leader answers, so the method must be idempotent.
func (l *link) Invoke(ctx context.Context, method string, req, reply any) error {
	_, err := callLeader(ctx, l, func(ctx context.Context, conn grpc.ClientConnInterface) (*any, error) {
		return &reply, conn.Invoke(ctx, method, req, reply)
	})
	return err
}

// invocation makes one call of any service over a connection.
type invocation[Reply any] func(context.Context, grpc.ClientConnInterface) (*Reply, error)

// callLeader repeats an invocation until the leader has answered it.
func callLeader[Reply any](ctx context.Context, l *link, invoke invocation[Reply]) (*Reply, error) {
	if l.opts.Conn != nil {
		reply, err := invoke(ctx, l.opts.Conn)
		return reply, FromStatus(err)
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.opts.Timeout)
		defer cancel()
	}
	reason := ""
	var explained time.Time // when a member last said why there is no leader
	for attempt, hops := 0, 0; ; attempt++ {
		if err := l.meet(ctx); err != nil {
			return nil, err
		}
		reply, err := callOnce(ctx, l, invoke)
		var redirect *Redirect
		if err != nil && reason != "" && errors.Is(err, context.DeadlineExceeded) {
			return nil, l.gaveUp(err, reason) // what came before tells more than "no answer in time"
		}
		if err == nil || !errors.As(err, &redirect) {
			return reply, err
		}
		if err := l.seen.strangers(l.pool.addresses()); err != nil {
			return nil, err
		}
		switch {
		case !redirect.noAnswer && redirect.Leader == "":
			reason, explained = redirect.Reason, time.Now()
		case !redirect.noAnswer || time.Since(explained) >= explainedFor:
			reason, explained = redirect.Reason, time.Time{}
		}
		if redirect.Leader != "" && hops < hopsMax {
			hops++
			continue
		}
		hops = 0
		if l.opts.Waits != nil {
			l.opts.Waits(reason)
		}
		if waitErr := pause(ctx, attempt); waitErr != nil {
			return nil, l.gaveUp(waitErr, reason)
		}
	}
}

// gaveUp is the error of a call whose time ended with cause, after attempts of
// which the last said reason.
func (l *link) gaveUp(cause error, reason string) error {
	return block.Wrap(block.Unavailable, cause, "metadata service: no leader answered (tried %v); last: %s", l.pool.addresses(), reason)
}

// callOnce makes one attempt. An error that another attempt may cure is a
// *Redirect; its Leader, if any, is where the next attempt goes.
func callOnce[Reply any](ctx context.Context, l *link, invoke invocation[Reply]) (*Reply, error) {
	to, conn, err := l.pool.pick()
	if err != nil {
		return nil, err
	}
	attemptCtx, cancel := context.WithTimeout(ctx, l.opts.Attempt)
	defer cancel()
	began := time.Now()
	reply, err := invoke(attemptCtx, conn)
	if err == nil {
		l.pool.works(to)
		l.seen.answered()
		return reply, nil
	}
	if noConnection(err) {
		l.pool.unreachable(to)
	}
	err = FromStatus(err)
	// The member has the same deadline and may tell of it a moment before ours is there.
	over := errors.Is(attemptCtx.Err(), context.DeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) && endsBefore(attemptCtx, ctx)
	if over && time.Since(began) >= min(l.opts.Attempt/2, silentAfter) {
		l.pool.silent(to) // though the caller has no time left: the next call goes elsewhere
	}
	if ctx.Err() == nil && over {
		err = &Redirect{Reason: to.addr + " did not answer in " + l.opts.Attempt.String(), noAnswer: true}
	}
	var redirect *Redirect
	if errors.As(err, &redirect) {
		l.pool.fails(to, redirect.Leader)
	}
	return nil, err
}

// noConnection reports whether err comes from gRPC itself, and not from a member.
func noConnection(err error) bool {
	st, _ := status.FromError(err)
	return st.Code() == codes.Unavailable && len(st.Details()) == 0
}

// endsBefore reports whether a has an earlier deadline than b.
func endsBefore(a, b context.Context) bool {
	first, bounded := a.Deadline()
	last, later := b.Deadline()
	return bounded && (!later || first.Before(last))
}

// pause waits before attempt+1: twice as long each time up to backoffMax,
// times a random factor from 0.5 to 1.5, so that clients do not come in step.
func pause(ctx context.Context, attempt int) error {
	d := min(backoffFirst<<min(attempt, 10), backoffMax)
	t := time.NewTimer(d/2 + rand.N(d))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
