package backup

import (
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// The test user's credentials, in the only format that Garage accepts.
const (
	accessKey = "GK000000000000000000000001"
	secretKey = "0000000000000000000000000000000000000000000000000000000000000002"
)

const bucket = "backups"

// store is an S3 server that injects faults. One request in ten is refused or loses its response,
// some are slow, and all are refused while away is set.
type store struct {
	*httptest.Server
	down atomic.Bool
	pace atomic.Int64 // delay before each response
	// faultless turns fault injection off.
	faultless atomic.Bool
	// requests counts the requests received.
	requests atomic.Int64
}

// newStore starts a store, backed by the versitygw program if one is given and by an in-memory fake
// otherwise.
func newStore(t *testing.T, versitygw string) *store {
	if versitygw != "" {
		return withFaults(t, proxyTo(startVersitygw(t, versitygw)))
	}
	return withFaults(t, fakeServer(t))
}

// proxyTo forwards requests to a server. It keeps the Host header, which is signed.
func proxyTo(server string) http.Handler {
	to := &url.URL{Scheme: "http", Host: server}
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to); r.Out.Host = r.In.Host }}
}

// withFaults serves a handler as a store.
func withFaults(t *testing.T, good http.Handler) *store {
	s := &store{}
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(1, 2))
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		<-time.After(time.Duration(s.pace.Load()))
		mu.Lock()
		n := random.IntN(40)
		mu.Unlock()
		switch {
		case s.faultless.Load():
			good.ServeHTTP(w, r)
		case s.down.Load(), n < 2:
			http.Error(w, "busy", http.StatusServiceUnavailable)
		case n < 4: // execute the request, but drop the response
			good.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		case n == 4:
			select {
			case <-time.After(time.Second):
			case <-r.Context().Done():
			}
			fallthrough
		default:
			good.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *store) address() string { return "s3://" + bucket + "/some/place?endpoint=" + s.URL }

func fakeServer(t *testing.T) http.Handler {
	backend := s3mem.New()
	if err := backend.CreateBucket(bucket); err != nil {
		t.Fatal(err)
	}
	return gofakes3.New(backend).Server()
}
