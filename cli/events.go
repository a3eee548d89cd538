package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/admin"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/timeparse"
	"github.com/sextantdisk/sextant/metadata"
)

type eventJSON struct {
	At       string    `json:"at"` // RFC 3339
	Subject  string    `json:"subject"`
	What     string    `json:"what"`
	Code     string    `json:"code,omitempty"`
	Seq      uint64    `json:"seq,omitempty"`
	VolumeID string    `json:"volume_id,omitempty"`
	NewName  string    `json:"new_name,omitempty"`
	By       actorJSON `json:"by,omitzero"`
}

type actorJSON struct {
	Name    string `json:"name,omitempty"`
	Address string `json:"address,omitempty"`
	Via     string `json:"via,omitempty"`
}

func toEventJSON(e metadata.Event) eventJSON {
	j := eventJSON{
		At: e.At.Format(time.RFC3339), Subject: e.Subject, What: e.What, Code: string(e.Code),
		Seq: uint64(e.Seq), NewName: e.NewName, By: actorJSON(e.By),
	}
	if !e.Volume.IsZero() {
		j.VolumeID = e.Volume.String()
	}
	return j
}

func eventsCommand() *cli.Command {
	return &cli.Command{
		Name: "events", Usage: "show what happened, and who made each change",
		Description: describe(`
			Lists failures, repairs and administrative changes, oldest first. The cluster keeps a limited
			number of events (the keep-events setting).

			BY is the name in the caller's certificate, and its address. Without TLS only the address is known.
			It is a dash for the cluster's own actions, and for events from before cluster version 7.`,
			"sextant events --since 12h",
			"sextant events --volume db",
			"sextant events --follow --json"),
		Flags: adminFlags(
			stringFlag("since", "0s", "show only events after this time: an age such as 12h, or "+timeparse.Forms),
			&cli.StringFlag{Name: "volume", Usage: "show only the events of the volumes that have or had this name, or of the one with this ID"},
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "keep printing new events until interrupted; JSON has one object per line"},
		),
		Action: longAdminAction(nil, listEvents),
	}
}

func listEvents(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	since, err := timeparse.ParseSince(c.String("since"), time.Now())
	if err != nil {
		return usagef(c, "--since: %v", err)
	}
	short, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	feed := admin.NewEventFeed(m, warner(c))
	volume, unknown := c.String("volume"), false
	if c.IsSet("volume") {
		if err := block.CheckName("volume", volume); err != nil {
			return usagef(c, "--volume: %v", err)
		}
		v, err := m.Volume(short, volume)
		if unknown = errors.Is(err, block.NotFound); err != nil && !unknown {
			return err
		}
		feed.OnlyVolume(volume, v.ID)
	}
	events, err := feed.Next(short)
	if err != nil {
		return err
	}
	if unknown && len(events) == 0 {
		if !c.Bool("follow") {
			return block.Errorf(block.NotFound, "volume %q does not exist, and none of the events that are kept names it", volume)
		}
		notef(c, "volume %s does not exist yet; waiting for its events", volume)
	}
	events = slices.DeleteFunc(events, func(e metadata.Event) bool { return e.At.Before(since) })
	if c.Bool("follow") {
		return followEvents(ctx, c, feed, events)
	}
	return printResult(c, jsonList(events, toEventJSON), func(w *tabwriter.Writer) {
		printRow(w, "TIME", "BY", "SUBJECT", "EVENT")
		for _, e := range events {
			printRow(w, e.At.Format(time.RFC3339), orDash(e.By.String()), eventText(e.Subject), eventText(e.What))
		}
	})
}

// followEvents prints events, and then those that feed delivers, until the command is interrupted.
func followEvents(ctx context.Context, c *cli.Context, feed *admin.EventFeed, events []metadata.Event) (err error) {
	byWidth, subjectWidth := 0, 0 // columns only grow, because printed lines cannot be realigned
	for err == nil {
		for _, e := range events {
			byWidth, subjectWidth = max(byWidth, len(e.By.String())), max(subjectWidth, len(e.Subject))
		}
		for _, e := range events {
			j := toEventJSON(e)
			if onPrint(c, "", j); c.String("output") == "json" {
				err = json.NewEncoder(c.App.Writer).Encode(j)
			} else {
				_, err = fmt.Fprintf(c.App.Writer, "%s  %-*s  %-*s  %s\n",
					j.At, byWidth, orDash(e.By.String()), subjectWidth, eventText(e.Subject), eventText(e.What))
			}
			if err != nil {
				return err
			}
		}
		events, err = feed.Wait(ctx)
	}
	if errors.Is(c.Err(), context.Canceled) {
		return nil
	}
	return err
}

// eventText quotes text if it has control characters, which could forge a line of the history.
func eventText(text string) string {
	if strings.ContainsFunc(text, unicode.IsControl) {
		return strconv.Quote(text)
	}
	return text
}
