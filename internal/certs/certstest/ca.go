package certstest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/certs"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// CA signs certificates.
type CA struct {
	// Key generates the keys for the certificates that are signed from now on.
	Key    Key
	t      testing.TB
	parent *CA // the parent CA, or nil for a root
	cert   *x509.Certificate
	key    crypto.Signer
	last   atomic.Int64 // the last serial number; atomic because tests sign concurrently
	lists  atomic.Int64 // the number of revocation lists issued
}

// Key generates a private key.
type Key func() (crypto.Signer, error)

// Keys holds a generator for each key type that TLS supports.
var Keys = map[string]Key{
	"EC":      ec,
	"RSA":     func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 2048) },
	"Ed25519": func() (crypto.Signer, error) { _, key, err := ed25519.GenerateKey(rand.Reader); return key, err },
}

func ec() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// NewCA returns a root CA with the given name.
func NewCA(t testing.TB, name string) *CA {
	t.Helper()
	return NewCAWith(t, name, ec)
}

// NewCAWith is like NewCA, but uses the given key generator.
func NewCAWith(t testing.TB, name string, key Key) *CA {
	t.Helper()
	ca := &CA{t: t, Key: key}
	ca.cert, ca.key = ca.sign(authority(name))
	return ca
}

// Intermediate returns an intermediate CA. The certificate files that it writes also contain its own
// certificate.
func (ca *CA) Intermediate(name string) *CA {
	ca.t.Helper()
	child := &CA{t: ca.t, Key: ca.Key, parent: ca}
	child.cert, child.key = ca.sign(authority(name))
	return child
}

func authority(name string) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func (ca *CA) sign(c *x509.Certificate) (*x509.Certificate, crypto.Signer) {
	ca.t.Helper()
	c.SerialNumber = big.NewInt(ca.last.Add(1))
	if c.NotAfter.IsZero() {
		c.NotBefore, c.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(90*24*time.Hour)
	}
	key, err := ca.Key()
	testutil.Must(ca.t, err)
	parent, signer := ca.cert, ca.key
	if parent == nil {
		parent, signer = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, key.Public(), signer)
	testutil.Must(ca.t, err)
	result, err := x509.ParseCertificate(der)
	testutil.Must(ca.t, err)
	return result, key
}

// Change modifies a certificate before it is signed, usually to make it invalid.
type Change func(*x509.Certificate)

// Expired is a Change that makes a certificate expire an hour ago.
func Expired(c *x509.Certificate) {
	c.NotBefore, c.NotAfter = time.Now().Add(-48*time.Hour), time.Now().Add(-time.Hour)
}

// Server writes a server's files into dir. The certificate is valid for localhost and 127.0.0.1.
func (ca *CA) Server(dir string, changes ...Change) *x509.Certificate {
	ca.t.Helper()
	return ca.write(dir, "server", &x509.Certificate{
		Subject: pkix.Name{CommonName: "gateway"}, DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, changes)
}

// Client writes a client's files into dir.
func (ca *CA) Client(dir string, changes ...Change) *x509.Certificate {
	ca.t.Helper()
	return ca.write(dir, "client", &x509.Certificate{
		Subject: pkix.Name{CommonName: "web1"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, changes)
}

func (ca *CA) write(dir, who string, c *x509.Certificate, changes []Change) *x509.Certificate {
	ca.t.Helper()
	for _, change := range changes {
		change(c)
	}
	result, key := ca.sign(c)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	testutil.Must(ca.t, err)
	testutil.Must(ca.t, os.MkdirAll(dir, 0o700))
	chain := [][]byte{result.Raw}
	root := ca
	for ; root.parent != nil; root = root.parent {
		chain = append(chain, root.cert.Raw)
	}
	ca.put(filepath.Join(dir, certs.CAFile), "CERTIFICATE", root.cert.Raw)
	ca.put(filepath.Join(dir, who+"-cert.pem"), "CERTIFICATE", chain...)
	ca.put(filepath.Join(dir, who+"-key.pem"), "PRIVATE KEY", secret)
	return result
}

// Gateway creates a server's certificate directory, and opens it as a gateway that requires client
// certificates would.
func (ca *CA) Gateway() (f *certs.Folder, dir string) {
	ca.t.Helper()
	dir = ca.t.TempDir()
	ca.Server(dir)
	f, err := certs.Open(dir, true)
	testutil.Must(ca.t, err)
	return f, dir
}

// Peer creates and opens the certificate directory of a cluster daemon or an operator.
func (ca *CA) Peer(who certs.Name, mode certs.Mode, changes ...Change) *certs.Peers {
	ca.t.Helper()
	dir := ca.t.TempDir()
	ca.Member(dir, who, changes...)
	p, err := certs.OpenPeers(dir, mode)
	testutil.Must(ca.t, err)
	return p
}

// Member writes the files of a cluster daemon or an operator into dir.
func (ca *CA) Member(dir string, who certs.Name, changes ...Change) *x509.Certificate {
	ca.t.Helper()
	kind, uses := "client", []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	if who.Role.Serves() {
		kind, uses = "server", append(uses, x509.ExtKeyUsageServerAuth)
	}
	return ca.write(dir, kind, &x509.Certificate{Subject: pkix.Name{CommonName: who.ID}, URIs: []*url.URL{who.URI()}, ExtKeyUsage: uses}, changes)
}

// ClientConfig returns the TLS configuration and the certificate of a new client.
func (ca *CA) ClientConfig(changes ...Change) (*tls.Config, *x509.Certificate) {
	ca.t.Helper()
	dir := ca.t.TempDir()
	cert := ca.Client(dir, changes...)
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "client-cert.pem"), filepath.Join(dir, "client-key.pem"))
	testutil.Must(ca.t, err)
	return &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true}, cert
}

// Revoke writes a revocation list with the given certificates into dir. Each list is dated a second
// after the previous one, because list times have a resolution of one second.
func (ca *CA) Revoke(dir string, revoked ...*x509.Certificate) {
	ca.t.Helper()
	number := ca.lists.Add(1)
	result := time.Now().Add(time.Duration(number) * time.Second)
	list := &x509.RevocationList{Number: big.NewInt(number), ThisUpdate: result, NextUpdate: result.Add(time.Hour)}
	for _, c := range revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: c.SerialNumber, RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, ca.cert, ca.key)
	testutil.Must(ca.t, err)
	ca.put(filepath.Join(dir, certs.RevokedFile), "X509 CRL", der)
}

func (ca *CA) put(path, kind string, parts ...[]byte) {
	ca.t.Helper()
	var text []byte
	for _, der := range parts {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	testutil.Must(ca.t, os.WriteFile(path, text, 0o600))
}
