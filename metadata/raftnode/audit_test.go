package raftnode

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/internal/network/memnet"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
)

func TestH38RelayedChangeNamesItsCaller(t *testing.T) {
	virtual(t, func(t *testing.T) {
		ca := certstest.NewCA(t, "ours")
		log, err := os.Create(filepath.Join(t.TempDir(), "log"))
		testutil.Must(t, err)
		defer log.Close()
		nodes, _ := startCluster(t, 2, func(c *Config) {
			c.Peers, c.Timing.Election = ca.Peer(certs.Name{Role: certs.Metadata, ID: string(c.ID)}, certs.Require), 4*time.Second
			c.Logger = slog.New(slog.NewTextHandler(log, nil))
		})
		leader := nodes[leaderOf(t, nodes)].Addr()
		for name, want := range map[string]string{"direct": "admin/direct from 127.0.0.7", "relayed": "admin/relayed from 127.0.0.7 via 127.0.0.1"} {
			c, err := metadata.Dial(addresses(nodes), metadata.Options{
				Peers: ca.Peer(certs.Name{Role: certs.Admin, ID: name}, certs.Require),
				Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
					if addr == leader && name == "relayed" {
						return nil, net.ErrClosed
					}
					return networkOf(t).(*memnet.Network).DialFrom(ctx, netip.MustParseAddr("127.0.0.7"), addr)
				},
			})
			testutil.Must(t, err)
			t.Cleanup(func() { c.Close() })
			_, err = c.SetQuota(within(t), metadata.Owner(name), metadata.QuotaChange{Volumes: new(1)})
			testutil.Must(t, err)
			events, err := c.Events(within(t))
			testutil.Must(t, err)
			if !slices.ContainsFunc(events, func(e metadata.Event) bool { return e.Subject == "owner "+name && e.By.String() == want }) {
				t.Errorf("no event by %s in %+v", want, events)
			}
			if text, err := os.ReadFile(log.Name()); err != nil || !strings.Contains(string(text), want) {
				t.Errorf("the log does not name %s: %v\n%s", want, err, text)
			}
		}
	})
}

func TestH38NodeAndGroupChangesAreRecorded(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, _, c := startOnFakeClock(t)
		ctx := within(t)
		sixDaemons(t, c)
		recorded := func(code metadata.EventCode, text string, err error) {
			t.Helper()
			testutil.Must(t, err)
			events, err := c.Events(ctx)
			testutil.Must(t, err)
			if !slices.ContainsFunc(events, func(e metadata.Event) bool {
				return e.Code == code && strings.Contains(e.What, text) && e.By == metadata.Actor{Address: "127.0.0.1"}
			}) {
				t.Errorf("no %s event with %q in %+v", code, text, events)
			}
		}
		create(t, c, "db", block.GiB)
		v := open(t, c, "db", "g1").Volume
		testutil.Must(t, c.OpenDone(ctx, v.ID, v.Epoch, nil))
		_, err := c.EnsurePG(ctx, v.ID, v.Epoch, 0)
		testutil.Must(t, err)
		pg, err := c.ReduceGroup(ctx, "db", 0, "c")
		recorded(metadata.EventGroupReduced, "is dropping zone c", err)
		_, err = c.CancelChange(ctx, metadata.ChangeRef{Volume: v.ID, Epoch: v.Epoch, Membership: pg.Membership})
		recorded(metadata.EventGroupChanged, "was canceled", err)
		recorded(metadata.EventScrubRequested, "a1", c.ScrubNode(ctx, "a1"))
		recorded(metadata.EventPauseSet, "paused", c.PauseChanges(ctx, true, true, time.Hour))
		recorded(metadata.EventNodeStateSet, "a1", c.DrainNode(ctx, "a1"))
	})
}
