package model

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"time"
)

var requestsFlag = flag.Bool("model.requests", false, "show every request and debug message in traces")

// entry is one line of a world's trace.
type entry struct {
	at      time.Duration
	text    string
	request *request
	err     error
}

func (w *world) trace(e entry) {
	e.at = w.now()
	w.traceMu.Lock()
	defer w.traceMu.Unlock()
	w.entries = append(w.entries, e)
}

// notef traces what a user does, or a fault that is injected.
func (w *world) notef(format string, args ...any) { w.trace(entry{text: fmt.Sprintf(format, args...)}) }

func (w *world) traceRequest(r *request, err error) {
	if !r.routine && !r.from.dead {
		w.trace(entry{request: r, err: err})
	}
}

var uuid = regexp.MustCompile(`\b([0-9a-f]{4})[0-9a-f]{4}-[0-9a-f-]{27}`)

// shorten abbreviates the IDs of clusters and volumes.
func shorten(text string) string { return uuid.ReplaceAllString(text, "$1") }

func (e entry) String() string {
	text := e.text
	if r := e.request; r != nil {
		text = fmt.Sprintf("        %s: %s %s", r.from.name, r.verb, r.key)
		if e.err != nil {
			text += ": " + e.err.Error()
		}
	}
	return stamp(e.at) + " " + shorten(text)
}

// stamp formats a true time.
func stamp(at time.Duration) string { return epoch.Add(at).Format("01-02 15:04:05.000") }

// lastRequests is how many requests a trace shows without -model.requests.
const lastRequests = 25

// frozenTrace returns a function that prints the trace up to now.
func (w *world) frozenTrace() func(allRequests bool) string {
	w.traceMu.Lock()
	defer w.traceMu.Unlock()
	entries := w.entries
	return func(allRequests bool) string { return printTrace(entries, allRequests) }
}

// printTrace formats a trace. Of the requests it shows the last few, or all.
func printTrace(entries []entry, allRequests bool) string {
	requests := 0
	for _, e := range entries {
		if e.request != nil {
			requests++
		}
	}
	var b strings.Builder
	for _, e := range entries {
		if e.request != nil {
			if requests--; requests >= lastRequests && !allRequests {
				continue
			}
		}
		b.WriteString(e.String() + "\n")
	}
	return b.String()
}

// logHandler puts a process's log into the trace.
type logHandler struct {
	p     *process
	attrs string
}

func (h *logHandler) Enabled(_ context.Context, l slog.Level) bool {
	return !h.p.dead && !h.p.reliable && (l >= slog.LevelInfo || *requestsFlag)
}

func (h *logHandler) Handle(_ context.Context, r slog.Record) error {
	text := "    " + h.p.name + ": " + r.Message + h.attrs
	r.Attrs(func(a slog.Attr) bool {
		text += " " + a.String()
		return true
	})
	h.p.w.trace(entry{text: text})
	return nil
}

func (h *logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := *h
	for _, a := range attrs {
		with.attrs += " " + a.String()
	}
	return &with
}

func (h *logHandler) WithGroup(string) slog.Handler { return h }
