//go:build system

package backup

import (
	"slices"
	"strings"

	"github.com/sextantdisk/sextant/internal/testutil"
)

// lateHeartbeat is part of the refusal to create a volume while a node counts as down.
const lateHeartbeat = "would not be writable"

// run runs a command. It repeats one that was refused because a node's heartbeat was late.
func (s *fixture) run(args ...string) []byte {
	s.Helper()
	return s.runPast([]string{lateHeartbeat}, args...)
}

// runPast runs a command, and repeats it while it is refused with one of the given messages.
func (s *fixture) runPast(refusals []string, args ...string) (out []byte) {
	s.Helper()
	var err error
	testutil.Soon(testutil.Patience(), func() bool {
		out, err = s.c.Sextant(s.Context(), args...)
		return err == nil || !slices.ContainsFunc(refusals, func(text string) bool { return strings.Contains(err.Error(), text) })
	})
	if err != nil {
		s.Fatalf("sextant %q: %v\n%s", args, err, out)
	}
	return out
}
