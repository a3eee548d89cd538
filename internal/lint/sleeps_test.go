package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"
)

// Reasons to sleep outside virtual time.
const (
	pacesLoad       = "it paces a load on real sockets or processes"
	injectsDelay    = "the delay is the injected fault"
	outlastsTimer   = "it shows that a real timer has no effect"
	pollsCommand    = "it polls by running a command, which is too costly for testutil.Eventually"
	testsClock      = "it tests the clock"
	onSimulatedTime = "the clock is the model's"
)

// allowedSleeps lists the functions that may sleep outside virtual time. Giving something time to
// happen is never a reason.
var allowedSleeps = map[string]string{
	"cli.eventually":      pollsCommand,
	"integration.attacks": injectsDelay,
	"integration/backup.TestK1EverySecondIsRestorable": pacesLoad,
	"integration/backup.quiet":                         outlastsTimer,
	"integration/backup.timeClones":                    pacesLoad,
	"integration/backup.until":                         pollsCommand,
	"integration/backup.watchLoad":                     pacesLoad,
	"integration/backup.writeUntilExpiry":              pacesLoad,
	"integration/cluster.hang":                         injectsDelay,
	"internal/backup/model.Invoke":                     onSimulatedTime,
	"internal/clock.TestFakeAwaitRunning":              testsClock,
	"internal/clock.TestRealElapsed":                   testsClock,
	"internal/clock.TestRealMovesForward":              testsClock,
	"volume.TestPreferredCopyServesAllReads":           injectsDelay,
	"volume.TestR14LeaseIsKeptWithoutMetadata":         pacesLoad,
	"volume.carry":                                     injectsDelay,
}

// virtualCalls start virtual time, or panic outside it.
var virtualCalls = []string{"synctest.Test", "synctest.Wait", "metadatatest.Virtual", "metadatatest.VirtualSerial", "virtual"}

// checkSleeps reports tests that sleep outside virtual time, and unused entries of allowed.
//
// A function counts as virtual if it makes one of virtualCalls, directly or through one function of
// its package. So do the helpers in a file that has such a function.
func checkSleeps(files []*source, allowed map[string]string) []string {
	files = slices.DeleteFunc(slices.Clone(files), func(s *source) bool { return !s.test })
	wrappers := map[string][]string{} // by package
	for _, s := range files {
		for _, d := range s.file.Decls {
			if callsAny(d, virtualCalls) {
				wrappers[s.pkg] = append(wrappers[s.pkg], functionName(d))
			}
		}
	}
	var found []string
	unused := maps.Clone(allowed)
	for _, s := range files {
		for _, d := range s.file.Decls {
			name, scope := functionName(d), ast.Node(s.file)
			if strings.HasPrefix(name, "Test") {
				scope = d
			}
			at := firstSleep(d)
			if !at.IsValid() || callsAny(scope, slices.Concat(virtualCalls, wrappers[s.pkg])) {
				continue
			}
			delete(unused, s.pkg+"."+name)
			if allowed[s.pkg+"."+name] == "" {
				found = append(found, fmt.Sprintf("%s: %s sleeps in real time: wait for the event (a channel, or testutil.Eventually), "+
					"or use virtual time (docs/internals/testing.md)", s.at(at), name))
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unused)) {
		found = append(found, name+" does not sleep in real time: remove it from internal/lint/sleeps_test.go")
	}
	return found
}

func functionName(d ast.Decl) string {
	if fn, ok := d.(*ast.FuncDecl); ok {
		return fn.Name.Name
	}
	return "a variable"
}

// callee returns the source text of the function that n calls, or "" if n is not a call.
func callee(n ast.Node) string {
	if call, ok := n.(*ast.CallExpr); ok {
		return types.ExprString(call.Fun)
	}
	return ""
}

func callsAny(scope ast.Node, names []string) bool {
	for n := range ast.Preorder(scope) {
		if slices.Contains(names, callee(n)) {
			return true
		}
	}
	return false
}

// firstSleep finds a call of time.Sleep, or a receive from any clock's After that is not one of
// several cases of a select.
func firstSleep(d ast.Decl) token.Pos {
	cases := map[ast.Stmt]bool{}
	for n := range ast.Preorder(d) {
		switch n := n.(type) {
		case *ast.SelectStmt:
			for _, c := range n.Body.List {
				cases[c.(*ast.CommClause).Comm] = len(n.Body.List) > 1
			}
		case *ast.ExprStmt:
			receive, ok := n.X.(*ast.UnaryExpr)
			if callee(n.X) == "time.Sleep" || ok && !cases[n] && strings.HasSuffix(callee(receive.X), ".After") {
				return n.Pos()
			}
		}
	}
	return token.NoPos
}

func TestTreeSleeps(t *testing.T) { report(t, checkSleeps(tree(t), allowedSleeps)) }

func TestRuleSleeps(t *testing.T) {
	check := func(text string, allowed map[string]string) []string {
		return checkSleeps(snippet(t, "a/a_test.go", "package x\n"+text), allowed)
	}
	const wrapper = "func bubble(f func()) { synctest.Test(t, f) }\n"
	allowed := map[string]string{"a.TestA": pacesLoad}
	for _, sleep := range []string{
		"time.Sleep(1)", "<-time.After(1)", "<-clock.Real().After(1)", "for ; ; <-c.After(1) {}", "select { case <-time.After(1): }",
	} {
		body := "() { " + sleep + " }"
		expect(t, check("func helper"+body, nil), "helper sleeps")
		expect(t, check(wrapper+"func TestA"+body, nil), "TestA sleeps")
		expect(t, check(wrapper+"func helper"+body, nil))
		expect(t, check(wrapper+"func TestA() { bubble(func"+body+") }", nil))
		expect(t, check("func TestA() { synctest.Test(t, func"+body+") }", nil))
		expect(t, check("func TestA"+body, allowed))
		expect(t, checkSleeps(snippet(t, "a/a.go", "package x\nfunc f"+body), nil))
	}
	expect(t, check("func TestA() { select { case <-done: ; case <-time.After(1): } }", nil))
	expect(t, check("func TestA() {}", allowed), "remove it")
}
