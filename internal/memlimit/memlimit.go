// Package memlimit keeps a daemon within the memory limit of its cgroup.
package memlimit

import (
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/sextantdisk/sextant/internal/block"
)

// Apply sets the Go runtime's memory limit from that of the container or systemd unit. The
// runtime respects a cgroup's CPU limit by itself, but not its memory limit. It lets the heap grow
// to twice the live data, so the kernel would kill a segment daemon whose index takes half of the
// limit. With a limit set, the runtime collects more often instead.
//
// A tenth is left for memory that the runtime does not count: kernel memory for sockets and files,
// and the executable. Without a cgroup limit nothing changes, because other programs and the page
// cache also need the machine's memory. An explicit GOMEMLIMIT takes precedence.
func Apply() {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	self, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return
	}
	if limit := cgroupMemory("/sys/fs/cgroup", string(self)); limit > 0 {
		debug.SetMemoryLimit(int64(limit / 10 * 9))
	}
}

// ForIndex returns the memory limit for the index of each log store, given the number of stores in
// this process. Zero means no limit. A third of the process's limit is left for garbage and
// requests in flight. With a larger index the kernel would kill the daemon, and do so again each
// time the restarted daemon had loaded the index.
func ForIndex(stores int) block.ByteCount {
	limit := debug.SetMemoryLimit(-1) // reads the limit without changing it
	if limit == math.MaxInt64 {
		return 0
	}
	return block.ByteCount(limit) / 3 * 2 / block.ByteCount(stores)
}

// ForIndexCache returns the default size of each log store's cache of index leaves, given the number
// of stores in this process. With a memory limit it returns zero, because the result of ForIndex
// then bounds the cache. Otherwise the caches share a third of the machine's memory, since the heap
// may grow to twice their size.
func ForIndexCache(stores int) block.ByteCount {
	if ForIndex(stores) != 0 {
		return 0
	}
	info, _ := os.ReadFile("/proc/meminfo") // without it, there is no limit
	return machineMemory(string(info)) / 3 / block.ByteCount(stores)
}

// machineMemory returns the total memory according to the contents of /proc/meminfo, or 0.
func machineMemory(meminfo string) block.ByteCount {
	for line := range strings.Lines(meminfo) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == "MemTotal:" && f[2] == "kB" {
			n, _ := strconv.ParseUint(f[1], 10, 53)
			return block.ByteCount(n) * block.KiB
		}
	}
	return 0
}

// cgroupMemory returns the lowest memory limit of a process's cgroup and its ancestors, or 0 if
// there is none. self is the content of /proc/self/cgroup. Only its cgroup v2 line is used.
func cgroupMemory(root, self string) (limit block.ByteCount) {
	for line := range strings.Lines(self) {
		group, ok := strings.CutPrefix(strings.TrimSpace(line), "0::")
		for ; ok; group = filepath.Dir(group) {
			for _, name := range []string{"memory.max", "memory.high"} {
				text, _ := os.ReadFile(filepath.Join(root, group, name)) // missing in the root cgroup
				n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 63)
				if err == nil && (limit == 0 || block.ByteCount(n) < limit) { // "max" does not parse
					limit = block.ByteCount(n)
				}
			}
			if group == "/" || group == "." {
				break
			}
		}
	}
	return limit
}
