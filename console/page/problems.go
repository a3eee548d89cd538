package page

import (
	"net/url"
	"slices"
	"strings"

	"github.com/sextantdisk/sextant/metadata"
)

// problem is a problem reported by the metadata service, word for word (V7).
type problem struct {
	Severity      severity
	Subject, What string
	Do            []metadata.Piece
	Link          string // URL of the subject's page, if it has one
	Stale         bool   // possibly out of date: the metadata service is not answering
}

func severityOf(p metadata.Problem) severity {
	switch {
	case p.Severe:
		return critical
	case p.Planned:
		return working
	}
	return warning
}

// problems returns the problems of a subject, or all problems if subject is empty.
func (k *view) problems(subject string) (all []problem) {
	for _, p := range slices.Concat(k.Status.Problems, k.Status.Warnings) {
		if subject == "" || p.Subject == subject {
			x := problem{Severity: severityOf(p), What: p.What, Do: p.Advice(), Stale: k.stale()}
			if x.Stale {
				x.Severity = unknown
			}
			if subject == "" { // otherwise the page already names the subject
				x.Subject, x.Link = p.Subject, k.link(p.Subject)
			}
			all = append(all, x)
		}
	}
	return all
}

// link returns the URL of the page about a subject, such as "node a1", or "" if there is none.
func (k *view) link(subject string) string {
	kind, name, _ := strings.Cut(subject, " ")
	if _, exists := k.nodes[name]; exists && kind == "node" {
		return nodeLink(name)
	}
	if _, exists := k.volumes[name]; exists && kind == "volume" {
		return volumeLink(name)
	}
	return ""
}

func filterBySubject(all []problem, subjects ...string) []problem {
	return slices.DeleteFunc(all, func(p problem) bool { return !slices.Contains(subjects, p.Subject) })
}

// problemsPage lists all problems, or those of the subject that a query names.
type problemsPage struct {
	Problems []problem
	Pager    pager
}

func (k *view) problemsPage(query url.Values) any {
	var p problemsPage
	all := k.problems("")
	if subject := query.Get("about"); subject != "" {
		all = filterBySubject(all, subject)
	}
	p.Problems, p.Pager = paginate(all, "/problems", query)
	return p
}
