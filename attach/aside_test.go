package attach

import (
	"io"
	"os"
	"testing"
	"time"
)

// TestA10AsideKeepsNoFileOpen: 'sextant attach' waits until its helper has closed a pipe. No thread may keep a
// copy of that for good, whichever one the goroutine begins on.
func TestA10AsideKeepsNoFileOpen(t *testing.T) {
	for i := range 500 {
		read, write, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		<-aside(func() error { return nil })
		write.Close()
		if err := read.SetReadDeadline(time.Now().Add(time.Minute / 4)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(read); err != nil {
			t.Fatalf("pipe %d is closed, and its reader sees no end: %v", i, err)
		}
		read.Close()
	}
}
