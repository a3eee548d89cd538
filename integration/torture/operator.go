package torture

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"
)

// An operator runs the commands that status advises, exactly as printed.
//
// Advice has conditions, such as "if it is lost permanently". The operator evaluates them from the
// injected faults: a killed daemon is lost, no other daemon is, and no fault is planned
// maintenance.
type operator struct {
	trial *trial
	// done marks the commands that were accepted. refused has the time of each command's first
	// refusal.
	done    map[string]bool
	refused map[string]time.Time
	// reopened counts the accepted commands that reopen a volume, by volume name.
	reopened map[string]int
}

// follow runs the first advised command that applies and was not run yet, and reports whether
// there was one. A refusal may be a race with a change in the cluster, so it is a violation only
// if status keeps advising the command.
func (o *operator) follow(ctx context.Context, r report) (acted bool, err error) {
	t := o.trial
	for _, command := range o.commands(r) {
		args := strings.Fields(command)[1:]
		applies, lost := o.applies(args)
		if !applies || o.done[command] {
			continue
		}
		run, cancel := context.WithTimeout(ctx, recoveryMax)
		_, err := t.env.Cluster.Sextant(run, args...)
		cancel()
		t.say("advised: %s (error: %v)", command, err)
		if err == nil {
			o.done[command], t.changed = true, time.Now()
			if len(args) > 2 && args[0] == "pg" && args[1] == "trust" {
				o.reopened[args[2]]++
			}
			for _, d := range lost {
				t.declaredLost[d] = true
			}
			return true, nil
		}
		if first, ok := o.refused[command]; !ok {
			o.refused[command] = time.Now()
		} else if time.Since(first) > t.limits.report {
			return true, truth.violated("status keeps advising a command that is refused: %v", err)
		}
		return true, nil
	}
	return false, nil
}

// commands returns the advised commands, with volumes and dead nodes in place of the placeholders.
func (o *operator) commands(r report) (all []string) {
	t := o.trial
	var volumes, dead []string
	for _, v := range t.allVolumes() {
		volumes = append(volumes, v.name)
	}
	for s := range t.injected.nodes() {
		if t.injected.dead(segment(s)) {
			dead = append(dead, o.name(segment(s)))
		}
	}
	for _, p := range r.Problems {
		all = append(all, p.Commands...)
	}
	all = expand(all, "VOLUME", volumes)
	all = expand(all, "NODE,…", []string{strings.Join(dead, ",")})
	// The remaining placeholders are in general advice, such as "node replace NODE" (a node that can be
	// replaced is named in its own problem), or stand for a machine that the operator does not have.
	return slices.DeleteFunc(all, anyPlaceholder.MatchString)
}

var anyPlaceholder = regexp.MustCompile(` (NODE|GROUP|HOST)\b`)

// expand repeats each command that has the placeholder, once for each value.
func expand(commands []string, placeholder string, values []string) (all []string) {
	for _, c := range commands {
		if !strings.Contains(c, placeholder) {
			all = append(all, c)
			continue
		}
		for _, v := range values {
			all = append(all, strings.ReplaceAll(c, placeholder, v))
		}
	}
	return all
}

// applies reports whether the condition under which a command is advised holds, and which
// daemons the command declares lost. A command that is not known here always applies.
func (o *operator) applies(args []string) (applies bool, lost []daemon) {
	in := &o.trial.injected
	if slices.Contains(args, "--cancel") || slices.Contains(args, "--end") {
		return false, nil // these only undo an earlier decision
	}
	switch strings.Join(args[:min(len(args), 2)], " ") {
	case "node maintenance", "node activate":
		return false, nil // for planned work, or to correct a mistake
	case "pg restore":
		return in.repairable(), nil // for a zone that has returned
	case "node replace", "node remove", "member remove", "pg trust":
		lost = o.named(args)
		return len(lost) > 0 && !slices.ContainsFunc(lost, func(d daemon) bool { return !in.dead(d) }), lost
	}
	return true, nil
}

// named returns the nodes and members that the arguments refer to, by name or by zone.
func (o *operator) named(args []string) (all []daemon) {
	words := strings.Split(strings.Join(args, ","), ",")
	for s := range o.trial.injected.nodes() {
		if slices.Contains(words, o.name(segment(s))) || slices.Contains(words, zoneName(s%zones)) {
			all = append(all, segment(s))
		}
	}
	for m := range metadatas {
		if slices.Contains(words, member(m).String()) {
			all = append(all, member(m))
		}
	}
	return all
}

// name returns the node id of a segment daemon.
func (o *operator) name(d daemon) string { return o.trial.env.process(d).Addr("node") }
