package holder

import (
	"context"
	"net/http"
	"time"
)

// Bounds of the pause between two renewals of a Vault token.
const (
	shortestPause = time.Second
	longestPause  = time.Hour
	renewRetry    = time.Minute // after a failure, unless the token expires sooner
)

// TokenRenewer keeps the Vault token from expiring. Its zero value is ready for use, by one
// goroutine at a time.
type TokenRenewer struct {
	token   string
	due     time.Time
	expires time.Time
}

// Renew renews the token if it is new or half of its lifetime has passed; otherwise it only
// reads the token's file. Call it every few seconds. A token that is not renewable is looked
// up at the same intervals, so that its expiry is noticed. Error kinds: Unavailable; Invalid.
func (r *TokenRenewer) Renew(ctx context.Context, now time.Time) error {
	token, _, _ := vaultToken() // the request below reports an unreadable file
	if token == r.token && now.Before(r.due) {
		return nil
	}
	r.token = token
	ttl, err := renewToken(ctx)
	pause := longestPause
	switch {
	case err != nil && now.Before(r.expires):
		pause = min(renewRetry, r.expires.Sub(now)/2)
	case err != nil:
		pause = renewRetry
	case ttl > 0:
		pause, r.expires = min(longestPause, ttl/2), now.Add(ttl)
	}
	r.due = now.Add(max(pause, shortestPause))
	return err
}

// renewToken returns how long the token is valid afterwards, or 0 if it never expires.
func renewToken(ctx context.Context) (time.Duration, error) {
	const subject = "the Vault token"
	found, err := askVault(ctx, subject, http.MethodGet, nil, "auth/token/lookup-self")
	if err != nil {
		return 0, err
	}
	if found.Data.TTL == 0 && found.Data.ExpireTime == "" {
		return 0, nil
	}
	seconds := found.Data.TTL
	if found.Data.Renewable {
		renewed, err := askVault(ctx, subject, http.MethodPost, map[string]string{}, "auth/token/renew-self")
		if err != nil {
			return 0, err
		}
		seconds = renewed.Auth.LeaseDuration
	}
	return time.Duration(max(seconds, 1)) * time.Second, nil
}
