package timerslack_test

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/timerslack"
)

// TestNothingToDo: a slack that is wide already is no reason to start anew,
// which a test would not survive.
func TestNothingToDo(t *testing.T) {
	if err := timerslack.Widen(time.Nanosecond); err != nil {
		t.Fatal(err)
	}
	got, err := timerslack.Get()
	if err != nil || got < time.Nanosecond {
		t.Fatalf("slack %v, %v", got, err)
	}
}
