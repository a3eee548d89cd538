package leader

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/consensus"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/state"
)

// gatewayCluster is a one-member cluster on a fake clock.
type gatewayCluster struct {
	t     *testing.T
	node  *member
	c     *metadata.Client
	clock *clock.Fake
}

func newGatewayCluster(t *testing.T) *gatewayCluster {
	g := &gatewayCluster{t: t, clock: clock.NewFake(time.Unix(1e9, 0))}
	g.node, g.c = startSingle(t, func(c *consensus.Config) { c.Clock = g.clock })
	return g
}

func (g *gatewayCluster) report(r metadata.GatewayReport) {
	g.t.Helper()
	if err := g.c.ReportGateway(within(g.t), r); err != nil {
		g.t.Fatal(err)
	}
}

// want checks the list, written as "id:up id:down", and returns the status without the warning that
// this cluster has no nodes.
func (g *gatewayCluster) want(list string) metadata.Status {
	g.t.Helper()
	st, err := g.c.Status(within(g.t))
	if err != nil {
		g.t.Fatal(err)
	}
	var got []string
	for _, gw := range st.Gateways {
		got = append(got, fmt.Sprintf("%s:%s", gw.ID, map[bool]string{false: "up", true: "down"}[gw.Down]))
	}
	if strings.Join(got, " ") != list {
		g.t.Fatalf("gateways are %v, want %s", got, list)
	}
	if len(st.Warnings) == 0 || st.Warnings[0].Code != metadata.ProblemNoNodes {
		g.t.Fatalf("a cluster without nodes has the warnings %v", st.Warnings)
	}
	st.Warnings = st.Warnings[1:]
	return st
}

func TestL7DownGatewayIsAWarning(t *testing.T) {
	virtual(t, func(t *testing.T) {
		g := newGatewayCluster(t)
		one, two := metadata.GatewayReport{Gateway: "one-a", Address: "[::]:10809"}, metadata.GatewayReport{Gateway: "two-a", Address: "[::]:10809"}
		g.report(one)
		g.report(two)
		g.want("one-a:up two-a:up")
		if err := g.c.RemoveGateway(within(t), "two-a"); !errors.Is(err, block.Held) {
			t.Errorf("removing a running gateway: %v", err)
		}

		g.clock.Advance(metadata.GatewayDownAfter)
		g.report(one) // the same address on another machine replaces nothing
		st := g.want("one-a:up two-a:down")
		if len(st.Problems) != 0 || len(st.Warnings) != 1 || !strings.HasSuffix(st.Warnings[0].Do, "sextant cluster remove-gateway two-a") {
			t.Errorf("problems %v, warnings %v", st.Problems, st.Warnings)
		}
		g.report(metadata.GatewayReport{Gateway: "two-b", Address: two.Address})
		g.want("one-a:up two-b:up")

		g.clock.Advance(metadata.GatewayDownAfter)
		if err := g.c.RemoveGateway(within(t), "two-b"); err != nil {
			t.Fatal(err)
		}
		if err := g.c.RemoveGateway(within(t), "two-b"); !errors.Is(err, block.NotFound) {
			t.Errorf("removing it again: %v", err)
		}
		g.want("one-a:down")
		g.report(metadata.GatewayReport{Gateway: "two-b", Address: two.Address}) // it was only paused
		g.want("one-a:down two-b:up")
		g.clock.Advance(metadata.GatewayForgottenAfter)
		g.want("")
	})
}

func TestL7NewLeaderMissesAGateway(t *testing.T) {
	virtual(t, func(t *testing.T) {
		g := newGatewayCluster(t)
		g.report(metadata.GatewayReport{Gateway: "died-a", Address: "x:1"})
		g.report(metadata.GatewayReport{Gateway: "left-a", Address: "x:2"})
		g.report(metadata.GatewayReport{Gateway: "left-a", Address: "x:2", Goodbye: true})
		g.report(metadata.GatewayReport{Gateway: "left-a", Address: "x:2"}) // sent before the shutdown
		g.node.mem.gateways.reset()                                         // as after an election
		g.want("died-a:up")
		g.clock.Advance(metadata.GatewayDownAfter)
		g.want("died-a:down")

		var snapshot bytes.Buffer
		var err error
		if g.node.fsm.View(func(s *state.State) { err = s.Snapshot(&snapshot) }); err != nil {
			t.Fatal(err)
		}
		restored, err := state.Restore(&snapshot)
		if err != nil {
			t.Fatal(err)
		}
		if got := restored.Gateways(); len(got) != 1 || got[0].ID != "died-a" || got[0].Address != "x:1" {
			t.Errorf("the snapshot has %v", got)
		}
	})
}

func TestL7NoticesReachTheOperator(t *testing.T) {
	virtual(t, func(t *testing.T) {
		g := newGatewayCluster(t)
		g.report(metadata.GatewayReport{Gateway: "g-a", Address: "x:1", Notices: []metadata.GatewayNotice{
			{Kind: metadata.NoticeKeys, Names: strings.Fields("a b c d e f g h i j"), Detail: "Vault refuses \xff" + strings.Repeat("ü", metadata.MaxNoticeDetail)},
			{Kind: metadata.NoticeCertificate, Left: 36 * time.Hour},
			{Kind: 999},
		}})
		st := g.want("g-a:up")
		if len(st.Problems) != 2 || !strings.Contains(st.Problems[0].What, "10 volumes (a, b, c, d, e, f, g, h and 2 more)") ||
			!strings.Contains(st.Problems[0].What, "Vault refuses") || !strings.Contains(st.Problems[1].What, "expires within 2 days") {
			t.Errorf("problems: %v", st.Problems)
		}
		g.report(metadata.GatewayReport{Gateway: "g-a", Address: "x:1", Notices: []metadata.GatewayNotice{{Kind: metadata.NoticeKeys, Detail: "no file"}}})
		if st := g.want("g-a:up"); len(st.Problems) != 0 || len(st.Warnings) != 1 {
			t.Errorf("with a missing key that no volume needs: problems %v, warnings %v", st.Problems, st.Warnings)
		}
	})
}
