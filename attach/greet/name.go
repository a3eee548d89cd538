package greet

import (
	"strings"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

// Name is what a client asks a gateway for: VOLUME/CLIENT/ATTACHMENT?patience=1h. All but the
// volume may be missing.
type Name struct {
	Volume     string        // its name, or its id in printed form
	Client     string        // how the client calls itself (A6)
	Attachment string        // what it comes back to (A12); NewAttachment: it begins one
	Patience   time.Duration // how long its requests may wait for a quorum (B5); 0: as the gateway likes
	// Growing asks the gateway to lift the volume's limits while the client's device grows (A8).
	// It is sent as ?growing, in place of a patience.
	Growing bool
}

// NewAttachment has the gateway begin an attachment. NBD_INFO_NAME tells the name by which the client comes
// back.
const NewAttachment = "new"

const (
	patienceOption = "patience="
	growingOption  = "growing"
)

// String is the name as it is sent.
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
		s += "?" + patienceOption + n.Patience.String()
	}
	return s
}

// ParseName is the reverse. It leaves the volume to those who know the volumes. Error kind: NotFound.
func ParseName(s string) (Name, error) {
	var n Name
	path, options, more := strings.Cut(s, "?")
	if n.Growing = options == growingOption; more && !n.Growing {
		text, known := strings.CutPrefix(options, patienceOption)
		d, err := time.ParseDuration(text)
		if !known || err != nil || d < 0 {
			return n, block.Errorf(block.NotFound, "no such export: behind the ? of %q a time is expected, as in ?patience=1h", s)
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
