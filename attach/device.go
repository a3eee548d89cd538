package attach

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/attach/nbdlink"
	"github.com/sextantdisk/sextant/internal/block"
)

// Device is an attached volume, as the kernel knows it.
type Device struct {
	Index  nbdlink.Index
	Volume string
	ID     string // of the volume
	// Attachment is what gateways call the device by (A12). Empty: they know its machine only.
	Attachment string
	Size       block.ByteCount
}

// Path is the device's file.
func (d Device) Path() string { return fmt.Sprintf("/dev/nbd%d", d.Index) }

// backend is what the kernel keeps to tell whose device it is.
func (d Device) backend() string {
	return backendPrefix + strings.TrimSuffix(d.Volume+"/"+d.ID+"/"+d.Attachment, "/")
}

const backendPrefix = "sextant/"

// sysBlock is where the kernel shows its disks; tests have another one.
var sysBlock = "/sys/block"

// Devices are all volumes that are attached to this kernel.
func Devices() ([]Device, error) {
	names, err := filepath.Glob(sysBlock + "/nbd*/backend")
	if err != nil {
		return nil, block.Wrap(block.Invalid, err, "looking for network block devices")
	}
	var all []Device
	for _, name := range names {
		text, err := os.ReadFile(name)
		rest, ours := strings.CutPrefix(strings.TrimSpace(string(text)), backendPrefix)
		volume, id, whole := strings.Cut(rest, "/")
		id, attachment, _ := strings.Cut(id, "/")
		if err != nil || !ours || !whole {
			continue // it is gone meanwhile, or somebody else's
		}
		folder := filepath.Dir(name)
		i, err := strconv.ParseUint(strings.TrimPrefix(filepath.Base(folder), "nbd"), 10, 32)
		if err != nil {
			continue
		}
		d := Device{Index: nbdlink.Index(i), Volume: volume, ID: id, Attachment: attachment}
		if size, err := os.ReadFile(folder + "/size"); err == nil {
			sectors, _ := strconv.ParseUint(strings.TrimSpace(string(size)), 10, 64) // the kernel writes numbers
			d.Size = block.ByteCount(sectors) * 512
		}
		all = append(all, d)
	}
	slices.SortFunc(all, func(a, b Device) int { return int(a.Index) - int(b.Index) })
	return all, nil
}

// Find is the device of a volume, given by its name or by the device's file.
func Find(name string) (Device, bool, error) {
	all, err := Devices()
	for _, d := range all {
		if d.Volume == name || d.Path() == name || d.ID == name {
			return d, true, nil
		}
	}
	return Device{}, false, err
}

// resendAfter is the device's io_timeout, in milliseconds.
const resendAfter = "2000"

// tuneWithin is how long tune waits for the kernel.
const tuneWithin = time.Second

// tune sets what the driver's own defaults are bad at (A1): requests that a dead socket has
// taken with it are sent again when their timer fires, which takes 30 s by default. If the connection has
// just died only the caller can bring the requests in flight to an end, so it does not wait for long.
func (d Device) tune() error {
	failed := within(tuneWithin, aside(func() error {
		err := errors.Join(d.set("io_timeout", resendAfter), d.drain())
		aside(func() error { return d.set("scheduler", "none") }) // any other one works, too
		return err
	}))
	return errors.Join(failed, d.announce())
}

// drain sets the longest request. Linux 6.11 and newer first wait for all requests in flight, also if
// nothing changes.
func (d Device) drain() error { return d.set("max_sectors_kb", "1024") }

// tuned reports whether the device has the timeout of A1. Each change of the driver's own timeout sets
// another one.
func (d Device) tuned() bool {
	text, err := os.ReadFile(fmt.Sprintf("%s/nbd%d/queue/io_timeout", sysBlock, d.Index))
	return err == nil && strings.TrimSpace(string(text)) == resendAfter
}

// hastenWithin is how long a device without a socket may take to change its timeout.
const hastenWithin = 100 * time.Millisecond

// hasten sets the timeout of A1 before the device gets a socket, so that no request begins with
// another one. Newer kernels wait for all requests in flight meanwhile, which need that socket: so
// nobody waits for them.
func (d Device) hasten() {
	_ = within(hastenWithin, aside(func() error { return d.set("io_timeout", resendAfter) })) // tune follows, and tells of errors
}

// busy reports whether the kernel waits for replies to requests. It does not count flushes.
func (d Device) busy() bool {
	text, err := os.ReadFile(fmt.Sprintf("%s/nbd%d/inflight", sysBlock, d.Index))
	return err != nil || strings.Trim(string(text), " 0\n") != ""
}

// set changes one of the kernel's settings of the device.
func (d Device) set(name, value string) error {
	file := fmt.Sprintf("%s/nbd%d/queue/%s", sysBlock, d.Index, name)
	if err := os.WriteFile(file, []byte(value), 0); err != nil && !errors.Is(err, os.ErrNotExist) {
		return block.Wrap(block.Unavailable, err, "%s", file)
	}
	return nil
}

// announce has udev look at the device: kernels before 6.16 do so before they say whose it is.
func (d Device) announce() error {
	file := fmt.Sprintf("%s/nbd%d/uevent", sysBlock, d.Index)
	if err := os.WriteFile(file, []byte("change"), 0); err != nil {
		return block.Wrap(block.Unavailable, err, "%s", file)
	}
	return nil
}

// prove reads the first block past the page cache: it returns when the device has carried a
// request, however long that takes (A3).
func (d Device) prove() error {
	f, err := os.OpenFile(d.Path(), os.O_RDONLY|syscall.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	room, err := unix.Mmap(-1, 0, int(block.Size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON) // aligned
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(room) }()
	_, err = f.ReadAt(room, 0)
	return err
}

// Uses are what keeps a device from being detached: where it is mounted, swap, other devices on
// top of it.
func (d Device) Uses() ([]string, error) {
	var all []string
	number, err := os.ReadFile(fmt.Sprintf("%s/nbd%d/dev", sysBlock, d.Index))
	if err != nil {
		return nil, block.Wrap(block.NotFound, err, "%s", d.Path())
	}
	mounts, err := Mounts()
	if err != nil {
		return nil, err
	}
	for _, m := range mounts {
		if m.number == strings.TrimSpace(string(number)) {
			all = append(all, "mounted on "+m.Folder)
		}
	}
	if swaps, err := os.ReadFile("/proc/swaps"); err == nil && bytes.Contains(swaps, []byte(d.Path()+" ")) {
		all = append(all, "in use as swap")
	}
	holders, _ := filepath.Glob(fmt.Sprintf("%s/nbd%d/holders/*", sysBlock, d.Index)) // the pattern is right
	for _, h := range holders {
		all = append(all, "under "+filepath.Base(h))
	}
	return all, nil
}

// claim takes the device for this process alone, if nobody uses it: a file system holds it wherever it is
// mounted, on a partition or in a container, also after 'umount -l'. Then it writes what processes have left
// in the page cache. Error kind: Held.
func (d Device) claim() (release func(), err error) {
	mode := os.O_RDWR
	if d.ReadOnly() {
		mode = os.O_RDONLY
	}
	f, err := os.OpenFile(d.Path(), mode|unix.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return nil, block.Errorf(block.Held, "%s is in use: a partition of it is mounted, or a container or a process has it still; end that first, or --force (what was not written is lost)", d.Path())
	}
	if err != nil {
		return nil, block.Wrap(block.Unavailable, err, "%s", d.Path())
	}
	if err := f.Sync(); err != nil && mode == os.O_RDWR {
		return nil, errors.Join(block.Wrap(block.Unavailable, err, "%s: not all that was written is on the volume; --force detaches it all the same", d.Path()), f.Close())
	}
	return func() { _ = f.Close() }, nil
}

// ReadOnly reports whether the device takes no writes.
func (d Device) ReadOnly() bool {
	text, err := os.ReadFile(fmt.Sprintf("%s/nbd%d/ro", sysBlock, d.Index))
	return err == nil && strings.TrimSpace(string(text)) == "1"
}

// blankBytes is how much of a device is looked at before a file system is made.
const blankBytes = 1 << 20

// Blank reports whether nothing is at the device's beginning, where every file system and
// partition table has something.
func (d Device) Blank() (bool, error) {
	f, err := os.Open(d.Path())
	if err != nil {
		return false, block.Wrap(block.Unavailable, err, "%s", d.Path())
	}
	defer f.Close()
	p := make([]byte, blankBytes)
	n, err := io.ReadFull(f, p)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		return false, block.Wrap(block.Unavailable, err, "%s", d.Path())
	}
	return !slices.ContainsFunc(p[:n], func(b byte) bool { return b != 0 }), nil
}

// awaitGone waits until the kernel has no such device any more.
func (d Device) awaitGone(within time.Duration) bool {
	for end := time.Now().Add(within); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if !d.there() {
			return true
		}
	}
	return false
}

// there reports whether the kernel has the device still.
func (d Device) there() bool {
	_, err := os.Stat(fmt.Sprintf("%s/nbd%d/backend", sysBlock, d.Index))
	return err == nil
}
