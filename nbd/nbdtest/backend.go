package nbdtest

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/nbd"
)

// Backend serves in-memory disks. Set its fields before using it.
type Backend struct {
	// Exports lists the exports. The first is the default export.
	Exports []nbd.Export
	// Hook, if not nil, is called first for each request. If it returns true, it has taken over the
	// request, and must complete it.
	Hook func(*nbd.Request) bool
	// OnOpen, if not nil, may refuse an Open.
	OnOpen func(ctx context.Context, name string) error
	// OnList, if not nil, runs in List.
	OnList func(ctx context.Context)

	// Opened and Closed count devices; Lookups counts List and Describe.
	Opened, Closed, Lookups atomic.Int64

	disks map[string]*Disk
}

// NewBackend returns a Backend with a disk for each export.
func NewBackend(exports ...nbd.Export) *Backend {
	b := &Backend{Exports: exports, disks: make(map[string]*Disk)}
	for _, e := range exports {
		b.disks[e.Name] = NewDisk(e.Size)
	}
	return b
}

// Disk returns the disk behind an export.
func (b *Backend) Disk(name string) *Disk { return b.disks[name] }

// List implements nbd.Backend.
func (b *Backend) List(ctx context.Context, _ nbd.Caller) ([]nbd.Export, error) {
	b.Lookups.Add(1)
	if b.OnList != nil {
		b.OnList(ctx)
	}
	return b.Exports, nil
}

// Describe implements nbd.Backend.
func (b *Backend) Describe(_ context.Context, _ nbd.Caller, name string) (nbd.Export, error) {
	b.Lookups.Add(1)
	return b.find(name)
}

// find looks up a name of the form EXPORT, EXPORT/CLIENT or EXPORT/CLIENT/ATTACHMENT.
func (b *Backend) find(name string) (nbd.Export, error) {
	name, client, _ := strings.Cut(name, "/")
	client, attachment, _ := strings.Cut(client, "/")
	for i, e := range b.Exports {
		if e.Name == name || (name == "" && i == 0) {
			e.Client, e.Attachment = client, attachment
			return e, nil
		}
	}
	return nbd.Export{}, block.Errorf(block.NotFound, "there is no export %q", name)
}

// Open implements nbd.Backend.
func (b *Backend) Open(ctx context.Context, _ nbd.Caller, name string) (nbd.Device, nbd.Export, error) {
	e, err := b.find(name)
	if err == nil && b.OnOpen != nil {
		err = b.OnOpen(ctx, name)
	}
	if err != nil {
		return nil, e, err
	}
	b.Opened.Add(1)
	return &device{backend: b, disk: b.disks[e.Name]}, e, nil
}

type device struct {
	backend *Backend
	disk    *Disk
	closed  atomic.Bool
}

func (d *device) Submit(r *nbd.Request) {
	if d.closed.Load() {
		panic("nbdtest: Submit after Close")
	}
	if hook := d.backend.Hook; hook != nil && hook(r) {
		return
	}
	d.disk.Do(r)
	r.CompleteLater(nil)
}

func (d *device) Kick() {}

func (d *device) Close() error {
	if d.closed.Swap(true) {
		panic("nbdtest: Close twice")
	}
	d.backend.Closed.Add(1)
	return nil
}

// Running is a server on a TCP port and a Unix socket.
type Running struct {
	Server *nbd.Server
	Addr   string // HOST:PORT
	Socket string // path
	scheme string
}

// URI returns the TCP address of an export, with the TLS scheme if the server has TLS.
func (r *Running) URI(export string) string { return r.scheme + "://" + r.Addr + "/" + export }

// Serve starts a server that runs until the test ends. It logs nothing unless cfg.Log is set.
func Serve(t testing.TB, cfg nbd.Config) *Running {
	t.Helper()
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s, err := nbd.NewServer(cfg)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "nbd.sock")
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	unix, err := net.Listen("unix", path)
	if err != nil {
		tcp.Close()
		t.Fatal(err)
	}
	done := make(chan error, 2)
	for _, l := range []net.Listener{tcp, unix} {
		go func() { done <- s.Serve(l) }()
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("close the server: %v", err)
		}
		for range 2 {
			if err := <-done; err != nil {
				t.Errorf("serve: %v", err)
			}
		}
	})
	scheme := "nbd"
	if cfg.TLS != nil {
		scheme = "nbds"
	}
	return &Running{Server: s, Addr: tcp.Addr().String(), Socket: path, scheme: scheme}
}
