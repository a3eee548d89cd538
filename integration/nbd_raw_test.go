//go:build system

package integration

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// rawNBD is a minimal NBD client that, unlike a real one, can stop at any byte.
type rawNBD struct {
	tb testing.TB
	*net.TCPConn
}

// Commands and magic numbers of the NBD spec.
const (
	nbdRequestMagic = 0x25609513
	nbdRead         = 0
	nbdWrite        = 1
	nbdDisconnect   = 2
	nbdExportName   = 1
	replyBytes      = 16 // size of a simple reply's header
)

// dialNBD opens an export with NBD_OPT_EXPORT_NAME and the no-zeroes flag.
func dialNBD(tb testing.TB, addr, export string) *rawNBD {
	tb.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		tb.Fatal(err)
	}
	return openNBD(tb, nc, export)
}

// openNBD is like dialNBD but uses an existing connection.
func openNBD(tb testing.TB, nc net.Conn, export string) *rawNBD {
	tb.Helper()
	c := &rawNBD{tb, nc.(*net.TCPConn)}
	tb.Cleanup(func() { c.Close() })
	c.take(18) // NBDMAGIC, IHAVEOPT, flags
	option := binary.BigEndian.AppendUint32(nil, 3)
	option = append(option, "IHAVEOPT"...)
	option = binary.BigEndian.AppendUint32(option, nbdExportName)
	option = binary.BigEndian.AppendUint32(option, uint32(len(export)))
	c.put(append(option, export...))
	c.take(10) // size, flags
	return c
}

func (c *rawNBD) take(n int) []byte {
	c.tb.Helper()
	if err := c.SetReadDeadline(time.Now().Add(testutil.Patience())); err != nil {
		c.tb.Fatal(err)
	}
	p := make([]byte, n)
	if _, err := io.ReadFull(c, p); err != nil {
		c.tb.Fatal(err)
	}
	return p
}

func (c *rawNBD) put(p []byte) {
	c.tb.Helper()
	if _, err := c.Write(p); err != nil {
		c.tb.Fatal(err)
	}
}

// header returns the header of a request for n bytes.
func header(command uint16, cookie int, off block.Offset, n int) []byte {
	p := binary.BigEndian.AppendUint32(nil, nbdRequestMagic)
	p = binary.BigEndian.AppendUint16(p, 0)
	p = binary.BigEndian.AppendUint16(p, command)
	p = binary.BigEndian.AppendUint64(p, uint64(cookie))
	p = binary.BigEndian.AppendUint64(p, uint64(off))
	return binary.BigEndian.AppendUint32(p, uint32(n))
}

// vanish resets the connection, as a machine does when it returns from a network outage.
func (c *rawNBD) vanish() {
	c.tb.Helper()
	if err := c.SetLinger(0); err != nil {
		c.tb.Fatal(err)
	}
	c.Close()
}
