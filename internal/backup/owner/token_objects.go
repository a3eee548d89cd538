package owner

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/pack"
)

const (
	// tokensKept is how many of the newest tokens stay in the store.
	tokensKept = 16
	// tokensListed bounds a listing. The tokens in it beyond tokensKept are deleted.
	tokensListed = 2 * tokensKept
)

// A token is an empty object CLUSTER/ZERO-UUID/token/NUMBER-RANDOM, in hexadecimal. The number is
// inverted, so that the newest token is listed first.
func tokenPrefix(cluster block.ClusterID) string {
	return pack.Root(cluster, block.VolumeID{}) + "token/"
}

func tokenKey(cluster block.ClusterID, t record.Token) objstore.Key {
	return objstore.Key(fmt.Sprintf("%s%016x-%x", tokenPrefix(cluster), ^uint64(t.Number), t.Random))
}

func parseToken(cluster block.ClusterID, k objstore.Key) (t record.Token, ok bool) {
	number, random, _ := strings.Cut(strings.TrimPrefix(string(k), tokenPrefix(cluster)), "-")
	n, err := strconv.ParseUint(number, 16, 64)
	b, _ := hex.DecodeString(random) // the comparison below rejects a malformed one
	t.Number = record.TokenNumber(^n)
	copy(t.Random[:], b)
	return t, err == nil && t.Number != 0 && tokenKey(cluster, t) == k
}

// Tokens returns a cluster's newest tokens in a store, the newest first. It ignores other files.
func Tokens(ctx context.Context, s objstore.Store, cluster block.ClusterID) ([]record.Token, error) {
	var seen []record.Token
	for o, err := range objstore.All(ctx, s, tokenPrefix(cluster), "") {
		if err != nil {
			return nil, err
		}
		if t, ok := parseToken(cluster, o.Key); ok {
			if seen = append(seen, t); len(seen) == tokensListed {
				break
			}
		}
	}
	return seen, nil
}

// missing reports whether a listing lacks the confirmed token, although it is too new to have been pruned.
func missing(confirmed record.Token, seen []record.Token) bool {
	if confirmed == (record.Token{}) || slices.Contains(seen, confirmed) {
		return false
	}
	return len(seen) < tokensKept || seen[len(seen)-1].Number < confirmed.Number
}
