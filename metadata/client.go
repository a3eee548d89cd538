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
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/caller"
	"github.com/sextantdisk/sextant/metadata/access"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Timeouts and retry limits of the client.
const (
	defaultTimeout = 30 * time.Second
	defaultAttempt = 5 * time.Second
	// unresponsiveAfter is how long a member may take to answer a call before it counts as unresponsive.
	unresponsiveAfter = time.Second
	backoffFirst      = 10 * time.Millisecond
	backoffMax        = 500 * time.Millisecond
	// maxRedirects limits the redirects that are followed without a pause.
	maxRedirects = 3
	// reasonTTL is how long the client keeps reporting a member's explanation of why there is no
	// leader, instead of the less useful network errors that it gets from other members.
	reasonTTL = time.Minute
)

// Options configures a Client. Zero values select the defaults.
type Options struct {
	// Timeout limits a call whose context has no deadline. The default is 30 s.
	Timeout time.Duration
	// Attempt limits one attempt of a call at one member. The default is 5 s.
	Attempt time.Duration
	// Waits, if not nil, is called before each retry pause with the reason why no leader has
	// answered.
	Waits func(reason string)
	// Peers authenticates the client to the members and verifies their certificates. If it is nil,
	// the client does not use TLS.
	Peers *certs.Peers
	// Dialer, if not nil, opens the connections to members in place of TCP.
	Dialer func(ctx context.Context, addr string) (net.Conn, error)
	// Conn, if not nil, receives all calls for the leader. The members are then not dialed for
	// those calls, and no failed call is retried. Simulations use Conn to run without a network.
	Conn grpc.ClientConnInterface
	// Version is the version of the caller's program, which a daemon's reports carry.
	Version string
}

// Client calls the metadata service. Its methods are grouped by the kind of caller, and are safe
// for concurrent use.
//
// In addition to the error kinds that it documents, every call may return Unavailable (no leader
// answered in time), Version (the other side runs a different version) and Closed.
type Client struct {
	*link
	GatewayCalls
	DaemonCalls
	VolumeCalls
	ClusterCalls
}

// GatewayCalls are the calls of a process that opens a volume or has it open.
type GatewayCalls struct {
	link     *link
	renewals *renewals
}

// DaemonCalls are the calls of segment daemons.
type DaemonCalls struct {
	link    *link
	session Session
}

// VolumeCalls are the calls that manage volumes, their snapshots and their owners.
type VolumeCalls struct{ link *link }

// ClusterCalls are the calls that manage the cluster: its members, nodes, copies and settings.
type ClusterCalls struct{ link *link }

// link is the connection to the metadata service. It finds the leader among the members and follows
// leader changes. It retries a call that reaches no leader until the call's context is done.
type link struct {
	opts        Options
	seen        *observed
	pool        *pool
	identifying sync.Mutex // held while the client discovers which cluster it belongs to
}

// Dial returns a client for the members at addrs, each of the form HOST:PORT. A subset of the
// members is enough, because the client discovers the others. Dial does not connect. Error kind:
// Invalid.
func Dial(addrs []string, opts Options) (*Client, error) {
	if len(addrs) == 0 {
		return nil, block.Errorf(block.Invalid, "no address of the metadata service was given")
	}
	if len(addrs) > maxAddresses {
		return nil, block.Errorf(block.Invalid, "%d addresses of the metadata service were given, more than %d", len(addrs), maxAddresses)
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
	known := &observed{}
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

// Peers returns the credentials with which the client authenticates to other processes of the
// cluster, or nil if it does not use TLS.
func (l *link) Peers() *certs.Peers { return l.opts.Peers }

// Close closes all connections, which fails the calls in progress. It is idempotent.
func (l *link) Close() error { return l.pool.close() }

// method is a call of the generated client, as a method expression.
type method[Req, Reply any] func(pb.MetadataClient, context.Context, *Req, ...grpc.CallOption) (*Reply, error)

// call invokes one method at the current leader.
func call[Req, Reply any](ctx context.Context, l *link, m method[Req, Reply], req *Req) (*Reply, error) {
	return callLeader(ctx, l, func(ctx context.Context, conn grpc.ClientConnInterface) (*Reply, error) {
		return m(pb.NewMetadataClient(conn), ctx, req)
	})
}

// Invoke calls a gRPC method, given by its full name, at the leader. Like every call it is retried
// until a leader answers, so the method must be idempotent.
func (l *link) Invoke(ctx context.Context, method string, req, reply any) error {
	_, err := callLeader(ctx, l, func(ctx context.Context, conn grpc.ClientConnInterface) (*any, error) {
		return &reply, conn.Invoke(ctx, method, req, reply)
	})
	return err
}

// invocation makes one call of any service over a connection.
type invocation[Reply any] func(context.Context, grpc.ClientConnInterface) (*Reply, error)

// callLeader retries an invocation until the leader answers it.
func callLeader[Reply any](ctx context.Context, l *link, invoke invocation[Reply]) (*Reply, error) {
	if l.opts.Conn != nil {
		reply, err := invoke(ctx, l.opts.Conn)
		for isPending(FromStatus(err)) && ctx.Err() == nil {
			reply, err = invoke(ctx, l.opts.Conn)
		}
		return reply, FromStatus(err)
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.opts.Timeout)
		defer cancel()
	}
	ctx = caller.NewCall(ctx)
	reason := ""
	var explained time.Time // when a member last explained why there is no leader
	var pending error       // the result of the previous attempt, if the leader needed more time
	for attempt, hops := 0, 0; ; attempt++ {
		if err := l.identifyCluster(ctx); err != nil {
			return nil, err
		}
		reply, err := callOnce(ctx, l, invoke)
		if isPending(err) { // the leader has already waited, so no pause is needed
			pending = err
			continue
		}
		if pending != nil && errors.Is(err, context.DeadlineExceeded) {
			return nil, block.Wrap(block.Unavailable, context.DeadlineExceeded, "%v", pending)
		}
		pending = nil
		var redirect *Redirect
		if err != nil && reason != "" && errors.Is(err, context.DeadlineExceeded) {
			return nil, l.timeoutError(err, reason) // the earlier reason is more useful than "no answer in time"
		}
		if err == nil || !errors.As(err, &redirect) {
			return reply, err
		}
		if err := l.seen.foreignClusterError(l.pool.addresses()); err != nil {
			return nil, err
		}
		switch {
		case !redirect.noAnswer && redirect.Leader == "":
			reason, explained = redirect.Reason, time.Now()
		case !redirect.noAnswer || time.Since(explained) >= reasonTTL:
			reason, explained = redirect.Reason, time.Time{}
		}
		if redirect.Leader != "" && hops < maxRedirects {
			hops++
			continue
		}
		hops = 0
		if l.opts.Waits != nil {
			l.opts.Waits(reason)
		}
		if !clock.Sleep(ctx, clock.Real(), retryDelay(attempt)) {
			return nil, l.timeoutError(ctx.Err(), reason)
		}
	}
}

func isPending(err error) bool {
	redirect, ok := errors.AsType[*Redirect](err)
	return ok && redirect.Pending
}

// timeoutError returns the error for a call that ran out of time. cause is the error that stopped
// the retries, and reason is why the last attempt failed.
func (l *link) timeoutError(cause error, reason string) error {
	return block.Wrap(block.Unavailable, cause, "metadata service: no leader answered (tried %v); last: %s", l.pool.addresses(), reason)
}

// callOnce makes one attempt to call the leader. It returns a *Redirect if the call may be retried;
// the next attempt goes to its Leader address, if that is set.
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
		l.pool.markWorking(to)
		l.seen.answered()
		return reply, nil
	}
	if noConnection(err) {
		l.pool.unreachable(to)
	}
	err = FromStatus(err)
	// gRPC passes the deadline to the member, whose timeout error can arrive just before the local
	// context expires.
	over := errors.Is(attemptCtx.Err(), context.DeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) && endsBefore(attemptCtx, ctx)
	if over && time.Since(began) >= min(l.opts.Attempt/2, unresponsiveAfter) {
		l.pool.markHung(to) // even if the caller is out of time, so that the next call goes elsewhere
	}
	if ctx.Err() == nil && over {
		err = &Redirect{Reason: to.addr + " did not answer in " + l.opts.Attempt.String(), noAnswer: true}
	}
	if redirect, ok := errors.AsType[*Redirect](err); ok && !redirect.Pending {
		l.pool.markFailed(to, redirect.Leader)
	}
	return nil, err
}

// noConnection reports whether err comes from gRPC itself, and not from a member.
func noConnection(err error) bool {
	st, _ := status.FromError(err)
	return st.Code() == codes.Unavailable && len(st.Details()) == 0
}

func endsBefore(a, b context.Context) bool {
	first, bounded := a.Deadline()
	last, later := b.Deadline()
	return bounded && (!later || first.Before(last))
}

// retryDelay returns the pause after a failed attempt. It doubles with each attempt up to backoffMax,
// and is multiplied by a random factor from 0.5 to 1.5 so that clients do not retry in lockstep.
func retryDelay(attempt int) time.Duration {
	d := min(backoffFirst<<min(attempt, 10), backoffMax)
	return d/2 + rand.N(d)
}
