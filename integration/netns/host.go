package netns

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
)

const (
	// device is the name of each host's interface.
	device = "eth0"
	// mtu lets a block of 4 KiB travel in one packet.
	mtu = 9000
)

// Host is a network namespace with one address.
type Host struct {
	// Name is for display. Faults can match on Zone.
	Name, Zone string

	addr  atomic.Pointer[netip.Addr]
	index int
	// uplink limits what the host sends, in bytes per second; 0 is no limit.
	uplink atomic.Int64
	// serves holds the ports that other hosts have connected to. Network.mu guards it.
	serves [1 << 16]bool
	// namespace is the open file of the namespace.
	namespace *os.File
	// tun is this process's end of the host's interface.
	tun *os.File
	// control is a socket in the namespace, for configuring its interfaces.
	control int
}

// Host was released as a comparable type, and must stay one.
var _ map[Host]bool

// Addr returns the host's address on the network.
func (h *Host) Addr() netip.Addr { return *h.addr.Load() }

// String returns the host's name.
func (h *Host) String() string { return h.Name }

// Enter permanently moves the calling thread into the host's namespace. The goroutine must have
// locked the thread, and must exit without unlocking it. Processes that the thread starts, and
// sockets that it creates, are in the namespace. Error kind: Unavailable.
func (h *Host) Enter() error {
	if err := unix.Setns(int(h.namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		return block.Wrap(block.Unavailable, err, "entering the network namespace of %s", h.Name)
	}
	return nil
}

// Do calls f on a thread in the host's namespace. Goroutines that f starts run outside it.
func (h *Host) Do(f func() error) error { return onThread(h.Enter, f) }

// onThread calls the functions in order on a dedicated thread, which exits afterward. It stops at
// the first error.
func onThread(all ...func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // a locked thread exits with its goroutine
		if unix.Gettid() == unix.Getpid() {
			// The main thread never exits, and would stay in the namespace. Occupy it, to get another.
			defer runtime.UnlockOSThread()
			done <- onThread(all...)
			return
		}
		for _, f := range all {
			if err := f(); err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()
	return <-done
}

// SetLink takes the host's interface down, or brings it up. While it is down, the host's own kernel
// refuses to send. Error kind: Unavailable.
func (h *Host) SetLink(up bool) error {
	if err := setUp(h.control, device, up); err != nil {
		return block.Wrap(block.Unavailable, err, "the link of %s", h.Name)
	}
	return nil
}

// newHost creates a namespace and its interfaces. Error kind: Unavailable.
func newHost(name, zone string, addr netip.Prefix) (*Host, error) {
	h := &Host{Name: name, Zone: zone, control: -1}
	h.addr.Store(new(addr.Addr()))
	err := onThread(unshare, func() error { return h.configure(addr) })
	if err != nil {
		h.close()
		return nil, block.Wrap(block.Unavailable, err, "making a network namespace for %s (it takes root and /dev/net/tun)", name)
	}
	return h, nil
}

func unshare() error {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	return nil
}

// configure sets up the interfaces. It must be called on a thread in the new namespace.
func (h *Host) configure(addr netip.Prefix) (err error) {
	if h.namespace, err = os.Open("/proc/thread-self/ns/net"); err != nil {
		return err
	}
	if h.control, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0); err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("/dev/net/tun: %w", err)
	}
	ifr, err := unix.NewIfreq(device)
	if err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	ifr.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, ifr); err != nil {
		return errors.Join(fmt.Errorf("making a TUN device: %w", err), unix.Close(fd))
	}
	h.tun = os.NewFile(uintptr(fd), "tun of "+h.Name)
	if err := setAddress(h.control, device, addr); err != nil {
		return err
	}
	if err := setUp(h.control, "lo", true); err != nil {
		return err
	}
	return setUp(h.control, device, true)
}

func setAddress(control int, name string, addr netip.Prefix) error {
	mask := ^uint32(0) << (32 - addr.Bits())
	ip := addr.Addr().As4()
	for _, set := range []struct {
		what    string
		request uint
		value   func(*unix.Ifreq) error
	}{
		{"address", unix.SIOCSIFADDR, func(r *unix.Ifreq) error { return r.SetInet4Addr(ip[:]) }},
		{"netmask", unix.SIOCSIFNETMASK, func(r *unix.Ifreq) error {
			return r.SetInet4Addr([]byte{byte(mask >> 24), byte(mask >> 16), byte(mask >> 8), byte(mask)})
		}},
		{"mtu", unix.SIOCSIFMTU, func(r *unix.Ifreq) error { r.SetUint32(mtu); return nil }},
	} {
		ifr, err := unix.NewIfreq(name)
		if err == nil {
			err = set.value(ifr)
		}
		if err == nil {
			err = unix.IoctlIfreq(control, set.request, ifr)
		}
		if err != nil {
			return fmt.Errorf("setting the %s of %s: %w", set.what, name, err)
		}
	}
	return nil
}

func setUp(control int, name string, up bool) error {
	ifr, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(control, unix.SIOCGIFFLAGS, ifr); err != nil {
		return fmt.Errorf("asking for the flags of %s: %w", name, err)
	}
	flags := ifr.Uint16() &^ unix.IFF_UP
	if up {
		flags |= unix.IFF_UP
	}
	ifr.SetUint16(flags)
	if err := unix.IoctlIfreq(control, unix.SIOCSIFFLAGS, ifr); err != nil {
		return fmt.Errorf("setting the flags of %s: %w", name, err)
	}
	return nil
}

// close releases this process's references to the namespace, which disappears with the last process
// in it.
func (h *Host) close() {
	if h.tun != nil {
		h.tun.Close()
	}
	if h.namespace != nil {
		h.namespace.Close()
	}
	if h.control >= 0 {
		_ = unix.Close(h.control)
	}
}
