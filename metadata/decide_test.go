package metadata

import (
	"strings"
	"testing"
)

// listOf parses entries such as "web1 client/web2:ro". "*" is no list.
func listOf(text string) *Access {
	if text == "*" {
		return nil
	}
	a := &Access{}
	for _, entry := range strings.Fields(text) {
		name, ro := strings.CutSuffix(entry, ":ro")
		a.Clients = append(a.Clients, Allowed{Client: name, ReadOnly: ro})
	}
	return a
}

func TestL15RemovesRight(t *testing.T) {
	for _, c := range []struct {
		before, after string
		want          bool
	}{
		{"*", "*", false},
		{"*", "web1", true},
		{"*", "", true},
		{"web1", "*", false},
		{"web1", "web1 web2", false},
		{"web1 web2", "web1", true},
		{"web1", "web1:ro", true},
		{"web1:ro", "web1", false},
		{"web1", "client/web1", true},
		{"client/web1", "web1", false},
		{"web1", "web1 client/web1:ro", true},
		{"local", "local web1", false},
		{"local", "local web1:ro", true},
		{"local", "local client/web1:ro", false},
		{"local", "web1", true},
		{"client/local", "local", true},
		{"viewer/bob", "*", true},
		{"admin/alice", "*", false},
		{"spiffe://example.org/w1", "", true},
	} {
		if got := RemovesRight(listOf(c.before), listOf(c.after)); got != c.want {
			t.Errorf("RemovesRight(%q, %q) = %v, want %v", c.before, c.after, got, c.want)
		}
	}
}
