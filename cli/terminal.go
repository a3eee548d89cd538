package cli

import (
	"fmt"
	"io"
	"math"
	"os"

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
	pid := outermostSudo()
	group, groupErr := unix.Getpgid(pid)
	session, sessionErr := unix.Getsid(pid)
	return groupErr == nil && sessionErr == nil && group == pid && session != pid
}

// outermostSudo returns the ID of the sudo process that runs this one, or else this process's own.
// sudo makes its command the foreground job of a new terminal, even when a script calls it.
func outermostSudo() int {
	pid, parent := os.Getpid(), os.Getppid()
	for {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", parent)) // a hidden parent does not count as sudo
		var sudo int
		if _, err := fmt.Sscanf(string(stat), "%d (sudo) %s %d", &sudo, new(string), &parent); err != nil {
			return pid
		}
		pid = sudo
	}
}
