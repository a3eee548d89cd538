package metadata

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	grpcmd "google.golang.org/grpc/metadata"

	"github.com/sextantdisk/sextant/internal/block"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// Headers of each call to a member and of each answer (rule D7). Programs of
// before send none, and overlook them.
const (
	clusterHeader  = "sextant-cluster"
	positionHeader = "sextant-position"
	endHeader      = "sextant-log-end"
	waitsHeader    = "sextant-waits"
	listsHeader    = "sextant-lists"
)

// Heading is what callers and members tell each other with each call: their
// cluster, and the highest position that they know to be agreed. Both may be zero.
type Heading struct {
	Cluster  block.ClusterID
	Position Position
	// End is where the log of the member ends that answers ClusterInfo.
	End Position
	// Waits: there is no leader, and the member that answers waits for segment
	// daemons or other members before it votes (rule D8).
	Waits bool
	// Lists: the member that answers begins anew, and wants segment daemons to list
	// their segments (rule D8).
	Lists bool
}

// MD is the heading as gRPC carries it.
func (h Heading) MD() grpcmd.MD {
	md := grpcmd.MD{}
	if !h.Cluster.IsZero() {
		md.Set(clusterHeader, h.Cluster.String())
		if h.Position != (Position{}) {
			md.Set(positionHeader, h.Position.String())
		}
		if h.End != (Position{}) {
			md.Set(endHeader, h.End.String())
		}
		if h.Waits {
			md.Set(waitsHeader, "yes")
		}
		if h.Lists {
			md.Set(listsHeader, "yes")
		}
	}
	return md
}

// HeadingOf reads what came; what is missing or not understood is zero.
func HeadingOf(md grpcmd.MD) (h Heading) {
	get := func(name string) string {
		if v := md.Get(name); len(v) == 1 {
			return v[0]
		}
		return ""
	}
	h.Cluster, _ = block.ParseClusterID(get(clusterHeader)) // an error: it is zero
	if !h.Cluster.IsZero() {
		h.Position, _ = ParsePosition(get(positionHeader))
		h.End, _ = ParsePosition(get(endHeader))
		h.Waits, h.Lists = get(waitsHeader) != "", get(listsHeader) != ""
	}
	return h
}

// seen is what a client knows of its cluster. It never goes back, and what another
// cluster's members say counts for nothing.
type seen struct {
	mu struct {
		sync.Mutex
		cluster  block.ClusterID
		position Position
		waits    bool                       // the member of the cluster that answered last does
		lists    time.Time                  // when a member has asked for lists of segments last
		led      time.Time                  // when a leader has answered last
		met      bool                       // one has answered this client
		first    string                     // the address of that one
		foreign  map[string]block.ClusterID // who answers at an address for another one
	}
}

func (s *seen) heading() Heading {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Heading{Cluster: s.mu.cluster, Position: s.mu.position}
}

func (s *seen) raise(c block.ClusterID, p Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.raiseLocked(c, p)
}

func (s *seen) raiseLocked(c block.ClusterID, p Position) {
	if s.mu.cluster.IsZero() {
		s.mu.cluster = c
	}
	if s.mu.cluster == c && s.mu.position.Less(p) {
		s.mu.position = p
	}
}

// hear notes what the member at addr tells with an answer. An error says that
// the answer is another cluster's.
func (s *seen) hear(addr string, h Heading) error {
	if h.Cluster.IsZero() {
		return nil // a member of before
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.raiseLocked(h.Cluster, h.Position)
	if s.mu.cluster == h.Cluster {
		if !s.mu.met {
			s.mu.met, s.mu.first = true, addr
		}
		s.mu.waits = h.Waits
		if h.Lists {
			s.mu.lists = time.Now()
		}
		delete(s.mu.foreign, addr)
		return nil
	}
	if s.mu.foreign == nil {
		s.mu.foreign = make(map[string]block.ClusterID)
	}
	s.mu.foreign[addr] = h.Cluster
	return &Redirect{Reason: fmt.Sprintf("the metadata member at %s belongs to cluster %v, not to %v", addr, h.Cluster, s.mu.cluster)}
}

// strangers is the error of a client that has found nobody of its cluster, and at
// each of addrs somebody of another one; else nil. Once a member of the cluster has
// answered, its silence is a failure like any other, and may end.
func (s *seen) strangers(addrs []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.met || len(s.mu.foreign) == 0 {
		return nil
	}
	var who []string
	for _, a := range addrs {
		c, foreign := s.mu.foreign[a]
		if !foreign {
			return nil
		}
		who = append(who, fmt.Sprintf("%s to cluster %v", a, c))
	}
	slices.Sort(who)
	return &OtherCluster{Own: s.mu.cluster, Where: strings.Join(who, ", ")}
}

// Abandoned tells that members of another cluster answer at all addresses of the client, where
// one of its own answered before. So its cluster is gone from there, or it was never the
// right one: a member had been started on a wrong folder, for example.
func (l *link) Abandoned() bool {
	addrs := l.pool.addresses()
	l.seen.mu.Lock()
	defer l.seen.mu.Unlock()
	for _, a := range addrs {
		if _, foreign := l.seen.mu.foreign[a]; !foreign {
			return false
		}
	}
	return len(addrs) > 0
}

// OtherCluster is the error of a client that has found members of other clusters
// only. Its kind is block.Mismatch.
type OtherCluster struct {
	Own   block.ClusterID
	Where string
}

func (e *OtherCluster) Error() string {
	return fmt.Sprintf("this belongs to cluster %v, but the metadata service at %s: check the --metadata addresses and the --data folder", e.Own, e.Where)
}

// Unwrap gives the kind to errors.Is.
func (e *OtherCluster) Unwrap() error { return block.Mismatch }

// intercept is the client's side of rule D7, for calls to the member at addr.
func (s *seen) intercept(addr string) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		var told []string
		for k, v := range s.heading().MD() {
			told = append(told, k, v[0])
		}
		ctx = grpcmd.AppendToOutgoingContext(ctx, told...)
		var header grpcmd.MD
		err := invoke(ctx, method, req, reply, conn, append(opts, grpc.Header(&header))...)
		if foreign := s.hear(addr, HeadingOf(header)); foreign != nil {
			return foreign
		}
		return err
	}
}

// Seen is the cluster that the client's members belong to and the highest position
// that one of them has told to be agreed; both are zero before the first answer.
// Who keeps them beyond its own end (Position.Sealed) gives them to SetSeen when it
// starts.
func (l *link) Seen() (block.ClusterID, Position) {
	h := l.seen.heading()
	return h.Cluster, h.Position
}

// SetSeen tells the client what its process knew of the cluster before it started,
// or from its data folder: from then on the members of other clusters count for
// nothing. A lower position than the client knows changes nothing, nor does
// another cluster than it has met.
func (l *link) SetSeen(cluster block.ClusterID, p Position) {
	if !cluster.IsZero() {
		l.seen.raise(cluster, p)
	}
}

// Waiting tells whether the member that answered last waits for segment daemons or
// other members before there can be a leader: who waits for a leader before it is of
// use to others would have them wait for ever.
func (l *link) Waiting() bool {
	l.seen.mu.Lock()
	defer l.seen.mu.Unlock()
	return l.seen.mu.waits
}

const (
	// ledLately is for how long after an answer of a leader a client takes it for alive.
	ledLately = 5 * time.Second
	// askedLately is for how long a member's wish for lists counts.
	askedLately = 10 * time.Second
)

// WantsLists tells whether a member begins anew from what segment daemons list
// (ListCopies), and no leader has answered for a while: as long as there is one nothing is
// to begin anew. To be asked after a call that no leader has answered.
func (l *link) WantsLists() bool {
	l.seen.mu.Lock()
	defer l.seen.mu.Unlock()
	return time.Since(l.seen.mu.lists) < askedLately && time.Since(l.seen.mu.led) > ledLately
}

// answered notes that a leader has done what it was asked for.
func (s *seen) answered() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.led = time.Now()
}

// LogEnd asks the member that calls go to now where its log ends, which need not be
// agreed, and whether it leads; members ask each other (rule D8). Error kinds:
// Unavailable; Version: it does not tell.
func (l *link) LogEnd(ctx context.Context) (end Position, leads bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, l.opts.Attempt)
	defer cancel()
	to, conn, err := l.pool.pick()
	if err != nil {
		return Position{}, false, err
	}
	var header grpcmd.MD
	if _, err := pb.NewMetadataClient(conn).ClusterInfo(ctx, &pb.ClusterInfoRequest{}, grpc.Header(&header)); err != nil {
		return Position{}, false, FromStatus(err)
	}
	h := HeadingOf(header)
	if h.Cluster.IsZero() {
		return Position{}, false, block.Errorf(block.Version, "the metadata member at %s does not tell where its log ends", to.addr)
	}
	return h.End, h.Position != (Position{}), nil
}
