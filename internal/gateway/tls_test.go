package gateway

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/certs/certstest"
	"github.com/sextantdisk/sextant/metadata"
)

// TestC4GatewayReportsTheEarlierExpiry checks that a gateway reports whichever certificate expires
// first: the one for the cluster or the one for clients.
func TestC4GatewayReportsTheEarlierExpiry(t *testing.T) {
	t.Parallel()
	ca, g1 := certstest.NewCA(t, "ours"), certs.Name{Role: certs.Gateway, ID: "g1"}
	until := func(days int) certstest.Change {
		return func(c *x509.Certificate) {
			c.NotBefore, c.NotAfter = time.Now(), time.Now().Add(time.Duration(days)*24*time.Hour)
		}
	}
	for _, c := range []struct{ clients, cluster, want int }{{0, 0, 0}, {5, 0, 5}, {0, 5, 5}, {5, 9, 5}, {9, 5, 5}, {90, 5, 5}, {90, 60, 0}} {
		var holders ClientTLS
		var peers *certs.Peers
		if c.clients > 0 {
			dir := t.TempDir()
			ca.Server(dir, until(c.clients))
			var err error
			if holders.certs, err = certs.Open(dir, false); err != nil {
				t.Fatal(err)
			}
		}
		if c.cluster > 0 {
			peers = ca.Peer(g1, certs.On, until(c.cluster))
		}
		left, reported := holders.expiryCounter(peers)[metadata.CounterCertificate]
		if days := int(left/(24*60*60)) + 1; reported != (c.want > 0) || reported && days != c.want {
			t.Errorf("%+v: %d days, reported %v", c, days, reported)
		}
	}
}
