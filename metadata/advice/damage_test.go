package advice

import (
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/metadata"
)

func TestS5AdviceExplainsTheWait(t *testing.T) {
	for name, c := range map[string]struct {
		other metadata.Node
		waits bool
	}{
		"up":            {metadata.Node{Up: true, Segments: 1}, false},
		"down":          {metadata.Node{Segments: 1}, true},
		"failed":        {metadata.Node{Up: true, Segments: 1, Health: metadata.DiskHealth{Failed: "EIO"}}, true},
		"declared lost": {metadata.Node{Segments: 1, GivenUp: true}, false},
		"empty":         {metadata.Node{}, false},
	} {
		damaged := metadata.Node{ID: "a1", Up: true, Segments: 1, Health: metadata.DiskHealth{Unmended: 1}}
		all := damageProblems(metadata.Status{Nodes: []metadata.Node{damaged, c.other}})
		if len(all) != 1 || strings.Contains(all[0].Do, "back or declared lost") != c.waits {
			t.Errorf("the other node is %s: %+v", name, all)
		}
	}
}
