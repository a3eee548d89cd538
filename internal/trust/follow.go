package trust

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// lookEvery is how often files are looked at again. A signal alone would not do: nobody sends
	// one to each gateway each time.
	lookEvery = 10 * time.Second
	// WarnBefore is how long before the end of a certificate warnings begin, in the log once a day.
	WarnBefore = 30 * 24 * time.Hour
	warnEvery  = 24 * time.Hour
)

// Follow puts in force what changes in the folder, until ctx ends: within 10 s, or at once when
// something comes on hurry. It calls looked each time. The log tells what is in force, and what is
// wrong with the files.
func (f *Folder) Follow(ctx context.Context, log *slog.Logger, hurry <-chan os.Signal, looked func()) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	var warned time.Time
	wrong := ""
	f.tell(log)
	for {
		if now := f.now(); now.Sub(warned) >= warnEvery && f.EndsSoon() {
			warned = now
			log := log.With("file", f.inForce.Load().ends, "until", f.Until().Format(time.DateOnly))
			if now.Before(f.Until()) {
				log.Warn("a certificate expires: put new files there, no restart is needed")
			} else {
				log.Warn("a certificate has expired: put new files there, no restart is needed")
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-hurry:
		}
		changed, err := f.Look()
		switch {
		case err == nil:
			wrong = ""
		case err.Error() != wrong:
			wrong = err.Error()
			log.Warn("new certificates are not used: the old ones stay in force", "err", err)
		}
		if changed {
			warned = time.Time{}
			f.tell(log)
		}
		looked()
	}
}

// EndsSoon reports whether it is time to renew certificates.
func (f *Folder) EndsSoon() bool { return f.Until().Sub(f.now()) < WarnBefore }

// EndsWithin is within how many days it is over with the certificate, if it is time to renew it; else 0.
func (p *Peers) EndsWithin() (days int) {
	if p == nil || !p.EndsSoon() {
		return 0
	}
	return max(0, int(p.Until().Sub(p.now())/(24*time.Hour))) + 1
}

// tell logs what is in force, and what clients need to know of the server.
func (f *Folder) tell(log *slog.Logger) {
	f.tellRevoked(log.With("file", filepath.Join(f.dir, RevokedFile)))
	if f.peers {
		log.Info("a certificate proves to the cluster who this is", "name", f.inForce.Load().name, "folder", f.dir, "until", f.Until().Format(time.DateOnly))
		return
	}
	log.Info("certificates are in force; by another name than these no client accepts this server ('sextant cert renew --host' gives it others)",
		"names", strings.Join(f.Hosts(), ", "), "folder", f.dir, "until", f.Until().Format(time.DateOnly))
}

// tellRevoked warns of lists that do not keep out whom somebody may want to be kept out.
func (f *Folder) tellRevoked(log *slog.Logger) {
	revoked := f.inForce.Load().revoked
	if len(revoked.forgot) > 0 {
		log.Warn("who was revoked may get in again: the list of revoked certificates is gone, or older than the one before; copy the newest one there", "ca", strings.Join(revoked.forgot, "; "))
	}
	if len(revoked.strangers) > 0 {
		log.Warn("a list of revoked certificates is of a CA that is not in ca-cert.pem, and keeps out only whom that CA has let in: remove it if the CA was replaced, leave it if it is an intermediate one, and else copy the list of the right CA there", "ca", strings.Join(revoked.strangers, "; "))
	}
}
