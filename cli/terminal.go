package cli

import (
	"fmt"
	"io"
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// terminalFD returns the file descriptor of w, and whether that is a terminal.
func terminalFD(w io.Writer) (int, bool) {
	if tracked, ok := w.(*trackedWriter); ok {
		w = tracked.to
	}
	if f, ok := w.(*os.File); ok {
		return int(f.Fd()), term.IsTerminal(int(f.Fd()))
	}
	return 0, false
}

func isTerminal(w io.Writer) bool {
	_, ok := terminalFD(w)
	return ok
}

// terminalSize returns the size of the terminal w. An unknown size, as of a serial line, is unlimited.
func terminalSize(w io.Writer) (width, height int) {
	if fd, ok := terminalFD(w); ok {
		if width, height, err := term.GetSize(fd); err == nil && width > 0 && height > 0 {
			return width, height
		}
	}
	return math.MaxInt32, math.MaxInt32
}

// typedAtShell reports whether an interactive shell started this process as its foreground job, with
// the terminal as standard input (L20).
func typedAtShell() bool {
	foreground, err := unix.IoctlGetUint32(int(os.Stdin.Fd()), unix.TIOCGPGRP)
	if err != nil || int(foreground) != unix.Getpgrp() {
		return false
	}
	pid := outermostWrapper()
	group, groupErr := unix.Getpgid(pid)
	session, sessionErr := unix.Getsid(pid)
	return groupErr == nil && sessionErr == nil && group == pid && session != pid
}

// foregroundWrappers make their command the terminal's foreground job, even when a script calls them.
// All but sudo are the init processes of containers.
var foregroundWrappers = []string{"(sudo)", "(tini)", "(docker-init)", "(podman-init)", "(catatonit)"}

// outermostWrapper returns the ID of the foreground wrapper that runs this process, or else its own.
func outermostWrapper() int {
	pid, parent := os.Getpid(), os.Getppid()
	for {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", parent)) // a hidden parent does not count as a wrapper
		var wrapper int
		var name string
		if _, err := fmt.Sscan(string(stat), &wrapper, &name, new(string), &parent); err != nil || !slices.Contains(foregroundWrappers, name) {
			return pid
		}
		pid = wrapper
	}
}
