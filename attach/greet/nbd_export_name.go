package greet

import (
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// Name is the export name that a client requests: VOLUME/CLIENT/ATTACHMENT?patience=1h. Only the
// volume is required.
type Name struct {
	Volume     string        // the volume's name, or its id as text
	Client     string        // the client's name for itself (A6)
	Attachment string        // the attachment to resume (A12), or NewAttachment
	Patience   time.Duration // how long requests may wait for a quorum (B5); 0 for the gateway's default
	// Growing asks the gateway to suspend the volume's rate limits while the client resizes its
	// device (A8). It is sent as ?growing, in place of the timeout.
	Growing bool
}

// NewAttachment asks the gateway to start an attachment. NBD_INFO_NAME then returns the name to use
// for reconnects.
const NewAttachment = "new"

const (
	timeoutOption = "patience="
	growingOption = "growing"
)

// String returns the name in its wire form.
func (n Name) String() string {
	s := n.Volume
	if n.Client != "" {
		s += "/" + n.Client
		if n.Attachment != "" {
			s += "/" + n.Attachment
		}
	}
	if n.Growing {
		s += "?" + growingOption
	} else if n.Patience != 0 {
		s += "?" + timeoutOption + n.Patience.String()
	}
	return s
}

// ParseName is the inverse of String. It leaves validating the volume to the caller. Error kind:
// NotFound.
func ParseName(s string) (Name, error) {
	var n Name
	path, options, more := strings.Cut(s, "?")
	if n.Growing = options == growingOption; more && !n.Growing {
		text, known := strings.CutPrefix(options, timeoutOption)
		d, err := time.ParseDuration(text)
		if !known || err != nil || d < 0 {
			return n, block.Errorf(block.NotFound, "no such export: %q must have a duration after the ?, as in ?patience=1h", s)
		}
		n.Patience = d
	}
	parts := strings.SplitN(path, "/", 3)
	for i, part := range parts[1:] {
		if err := block.CheckName([]string{"client", "attachment"}[i], part); err != nil {
			return n, block.Wrap(block.NotFound, err, "no such export")
		}
	}
	parts = append(parts, "", "")
	n.Volume, n.Client, n.Attachment = parts[0], parts[1], parts[2]
	return n, nil
}
