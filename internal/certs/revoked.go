package certs

import (
	"bytes"
	"crypto/x509"
	"math/big"
	"slices"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
)

// serial identifies a certificate by its issuer and serial number.
type serial struct{ issuer, number string }

func serialOf(issuer []byte, number *big.Int) serial { return serial{string(issuer), number.String()} }

// revocation is the parsed contents of RevokedFile.
type revocation struct {
	// certs holds the revoked certificates. The value is nil if the revoking CA is in CAFile.
	// Otherwise it is the revocation list, which applies only if a peer presents its signer as an
	// intermediate CA.
	certs map[serial]*x509.RevocationList
	// issued holds, for each CA in CAFile, the time of its newest non-empty list.
	issued map[string]time.Time
	// unknownCAs are the CAs that signed a list but are not in CAFile.
	unknownCAs []string
	// rolledBack are the CAs in CAFile whose newest list is missing, or older than the one previously
	// in effect.
	rolledBack []string
}

// parseRevocations parses the certificate revocation lists in text. An expired list still applies,
// because revocation is permanent. A list from a CA that is no longer in cas is not an error. Error
// kind: Invalid.
func parseRevocations(path string, text []byte, cas []*x509.Certificate) (r revocation, err error) {
	if text == nil {
		return r, nil
	}
	parts, err := pemBlocks(path, "X509 CRL", text)
	if err != nil {
		return r, err
	}
	r.certs, r.issued = map[serial]*x509.RevocationList{}, map[string]time.Time{}
	for _, der := range parts {
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return r, block.Wrap(block.Invalid, err, "%s", path)
		}
		known, err := signedByAny(list, cas)
		if err != nil {
			return r, block.Wrap(block.Invalid, err, "%s has a list that was not signed by the CA %s in %s: "+
				"remove the list if that CA has a new key, or else copy it there again", path, list.Issuer, CAFile)
		}
		if !known {
			r.unknownCAs = append(r.unknownCAs, list.Issuer.String())
		}
		for _, e := range list.RevokedCertificateEntries {
			name := serialOf(list.RawIssuer, e.SerialNumber)
			if known {
				r.certs[name] = nil
			} else if _, revoked := r.certs[name]; !revoked {
				r.certs[name] = list
			}
		}
		if ca := string(list.RawIssuer); known && len(list.RevokedCertificateEntries) > 0 && list.ThisUpdate.After(r.issued[ca]) {
			r.issued[ca] = list.ThisUpdate
		}
	}
	return r, nil
}

// signedByAny reports whether one of cas signed the list. It returns an error if the list claims to
// be from one of them but its signature is invalid.
func signedByAny(list *x509.RevocationList, cas []*x509.Certificate) (known bool, err error) {
	for _, ca := range cas {
		if !bytes.Equal(ca.RawSubject, list.RawIssuer) {
			continue
		}
		failure := list.CheckSignatureFrom(ca)
		if failure == nil {
			return true, nil
		}
		if len(list.AuthorityKeyId) == 0 || bytes.Equal(list.AuthorityKeyId, ca.SubjectKeyId) { // otherwise the list is from another key of this CA
			err = failure
		}
	}
	return false, err
}

// has reports whether c has been revoked. signer is the certificate of c's issuer, or nil if
// unknown.
func (r revocation) has(c, signer *x509.Certificate) bool {
	list, revoked := r.certs[serialOf(c.RawIssuer, c.SerialNumber)]
	return revoked && (list == nil || signer != nil && list.CheckSignatureFrom(signer) == nil)
}

// findRollbacks records in r.rolledBack the CAs whose revocation lists are now missing or older
// than in before. Certificates that those CAs revoked may be accepted again.
func (r *revocation) findRollbacks(before revocation, cas []*x509.Certificate) {
	for _, ca := range cas {
		then, had := before.issued[string(ca.RawSubject)]
		if name := ca.Subject.String(); had && r.issued[string(ca.RawSubject)].Before(then) && !slices.Contains(r.rolledBack, name) {
			r.rolledBack = append(r.rolledBack, name)
		}
	}
}

// check returns an error if every one of the peer's chains contains a revoked certificate.
func (r revocation) check(chains [][]*x509.Certificate) error {
	var bad *x509.Certificate
	for _, chain := range chains {
		found := (*x509.Certificate)(nil)
		for i, c := range chain {
			var signer *x509.Certificate
			if i+1 < len(chain) {
				signer = chain[i+1]
			}
			if r.has(c, signer) {
				found = c
			}
		}
		if found == nil {
			return nil
		}
		bad = found
	}
	if bad == nil || mutant.On(mutant.RevokedCertAdmitted) {
		return nil
	}
	name, _ := NameIn(chains[0][0])
	return &RevokedError{name, block.Errorf(block.Invalid, "the certificate of %s was revoked (%s)", bad.Subject, RevokedFile)}
}

// RevokedError reports that a peer was rejected because its certificate is revoked. Its kind is
// Invalid.
type RevokedError struct {
	Name Name // zero if the certificate has no Sextant name
	err  error
}

// Error returns a message that names the revoked certificate.
func (e *RevokedError) Error() string { return e.err.Error() }

// Unwrap exposes the error's kind to errors.Is.
func (e *RevokedError) Unwrap() error { return e.err }
