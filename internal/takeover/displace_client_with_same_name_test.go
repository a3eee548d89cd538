package takeover

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/certs"
)

func TestL15DisplacementRules(t *testing.T) {
	parties := []Party{
		{Writes: true},
		{},
		{"web1", certs.Client, true},
		{"web1", certs.Client, false},
		{"web2", certs.Client, true},
		{"web1", "", true},
	}
	// One row per holder, one column per asker.
	for i, row := range []string{
		"y-y-yy",
		"yyyyyy",
		"--y---",
		"--yy--",
		"----y-",
		"-----y",
	} {
		for j, want := range row {
			if err := Check(parties[i], parties[j], "v", "vm1"); (err == nil) != (want == 'y') {
				t.Errorf("holder %+v, asker %+v: %v", parties[i], parties[j], err)
			}
		}
	}
}

func TestL15ContestLastsWhileTheLoserRetries(t *testing.T) {
	var h History
	now := time.Unix(1, 0)
	for range 3 {
		now = now.Add(Window)
		if h.Displaced(now); h.Contested(now) {
			t.Fatal("displacements a minute apart are a contest")
		}
	}
	h.Displaced(now)
	for range 5 {
		if now = now.Add(Window / 2); !h.Contested(now) || h.Refuse(now, "v", "vm1", "") == nil {
			t.Fatal("a client that kept retrying was admitted")
		}
	}
	if h.Contested(now.Add(Window)) {
		t.Error("the contest outlasts a quiet minute")
	}
}
