package bench

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/block"
)

// get fetches a path from the --http address of a daemon on loopback. Error kind: Unavailable.
func get(ctx context.Context, d *cluster.Daemon, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+d.Addr("http")+path, http.NoBody)
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "fetching %s from %s", path, d.Name())
	}
	req.Close = true
	r, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "fetching %s from %s", path, d.Name())
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "fetching %s from %s", path, d.Name())
	}
	if r.StatusCode != http.StatusOK {
		return nil, block.Errorf(block.Unavailable, "fetching %s from %s: %s: %s", path, d.Name(), r.Status, tail(body))
	}
	return body, nil
}

// readMetrics returns the values of the given series of a daemon, in order. A series is spelled as
// in /metrics, with its labels. Error kinds: NotFound, Corrupt, Unavailable.
func readMetrics(ctx context.Context, d *cluster.Daemon, series ...string) ([]float64, error) {
	text, err := get(ctx, d, "/metrics")
	if err != nil {
		return nil, err
	}
	values := make([]float64, len(series))
	for i, name := range series {
		_, rest, ok := strings.Cut(string(text), "\n"+name+" ")
		if !ok {
			return nil, block.Errorf(block.NotFound, "%s does not report %s", d.Name(), name)
		}
		value, _, _ := strings.Cut(rest, "\n")
		if values[i], err = strconv.ParseFloat(value, 64); err != nil {
			return nil, block.Wrap(block.Corrupt, err, "%s of %s", name, d.Name())
		}
	}
	return values, nil
}
