//go:build system

package backup

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sextantdisk/sextant/integration/cluster"
	"github.com/sextantdisk/sextant/internal/testutil"
)

// This file runs the manual's commands, with the test's values in place of its examples.

var (
	// commandLine matches a command in an indented block. Those of the AWS CLI are not run.
	commandLine = regexp.MustCompile(`(?m)^ {4,}(?:\$ )?((?:sextant |systemctl |export |\w+=).*)$`)
	configLine  = regexp.MustCompile(`(?m)^ {4}(\w+) = "(.*)"$`)
	// exampleValue matches a word that must be replaced, so that no command leaves the test's files and servers.
	exampleValue = regexp.MustCompile(`://|^[/$]|…|^[A-Z-]+$|^\d+\.\d+\.`)
)

type command struct {
	text string
	ran  atomic.Bool
}

// manual has the commands of some pages, by "page: heading".
type manual map[string][]*command

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

func readPage(t *testing.T, page string) string {
	return readFile(t, "../../docs/operating/"+page+".md")
}

func readManual(t *testing.T, pages ...string) manual {
	m := manual{}
	for _, page := range pages {
		for section := range strings.SplitSeq(readPage(t, page), "\n## ") {
			heading, _, _ := strings.Cut(section, "\n")
			for _, line := range commandLine.FindAllStringSubmatch(section, -1) {
				m[page+": "+heading] = append(m[page+": "+heading], &command{text: line[1]})
			}
		}
	}
	return m
}

func (m manual) checkAllRan(t *testing.T) {
	for section, commands := range m {
		for _, c := range commands {
			if !c.ran.Load() {
				t.Errorf("%s: no test runs %q", section, c.text)
			}
		}
	}
}

// examples maps the manual's words to the test's.
type examples map[string]string

// terminal is an operator's shell at one site.
type terminal struct {
	*smallSite
	program  string
	manual   manual
	home     string // the working directory, which all sites share
	holder   string // the public key of the site's gateway
	env      []string
	examples examples
	copier   *cluster.Daemon // the unit sextant-backup-copy
}

const (
	gatewayKeyFile = "/etc/sextant/volume.key"
	copyConfigFile = "/etc/sextant/backup-copy.toml"
)

func newTerminal(t *testing.T, m manual, home string) *terminal {
	etc := t.TempDir()
	files := examples{gatewayKeyFile: etc + "/volume.key", copyConfigFile: etc + "/backup-copy.toml"}
	return &terminal{smallSite: newSmallSite(t, "--volume-keys", files[gatewayKeyFile]), program: cluster.Build(t), manual: m, home: home, examples: files}
}

func (s *terminal) replace(word string) string {
	s.Helper()
	word = strings.NewReplacer(`'`, "", `"`, "").Replace(word)
	if value, ok := s.examples[word]; ok {
		return value
	}
	if address, ok := strings.CutPrefix(word, "backup="); ok {
		return "backup=" + s.replace(address)
	}
	if exampleValue.MatchString(word) {
		s.Fatalf("the test has no value for the manual's %q", word)
	}
	return word
}

func (s *terminal) split(line string) (words []string) {
	s.Helper()
	for word := range strings.FieldsSeq(line) {
		words = append(words, s.replace(word))
	}
	return words
}

// result is what a command printed, and its exit status.
type result struct {
	stdout, stderr string
	status         int
}

// try runs a program. It repeats one that was refused because a node's heartbeat was late.
func (s *terminal) try(program string, args ...string) (r result) {
	s.Helper()
	testutil.Soon(testutil.Patience(), func() bool {
		var stdout, stderr bytes.Buffer
		cmd := exec.CommandContext(s.Context(), program, args...)
		cmd.Env = append(append(os.Environ(), s.env...), "SEXTANT_METADATA="+s.c.MetadataAddrs())
		cmd.Dir, cmd.Stdout, cmd.Stderr = s.home, &stdout, &stderr
		if err := cmd.Run(); cmd.ProcessState == nil {
			s.Fatal(err)
		}
		r = result{strings.TrimSpace(stdout.String()), stderr.String(), cmd.ProcessState.ExitCode()}
		return r.status == 0 || !strings.Contains(r.stderr, lateHeartbeat)
	})
	s.Logf("$ %s %s\n%s%s", filepath.Base(program), strings.Join(args, " "), r.stderr, r.stdout)
	return r
}

// exits runs a program, which must exit with status.
func (s *terminal) exits(status int, program string, args ...string) result {
	s.Helper()
	r := s.try(program, args...)
	if r.status != status {
		s.Fatalf("exit status %d, want %d", r.status, status)
	}
	return r
}

// sextant runs a command of the site's build, which must succeed, and returns its standard output.
func (s *terminal) sextant(args ...string) string {
	s.Helper()
	return s.exits(0, s.program, args...).stdout
}

// systemctl starts or stops the command of the unit sextant-backup-copy.
func (s *terminal) systemctl(line string) {
	s.Helper()
	switch strings.TrimSuffix(line, " sextant-backup-copy") {
	case "disable --now", "stop":
		must(s.T, s.copier.Stop())
	case "restart":
		s.systemctl("stop")
		s.systemctl("start")
	case "enable --now", "start":
		unit := readFile(s.T, "../../systemd/sextant-backup-copy.service")
		args := s.split(regexp.MustCompile(`(?m)^ExecStart=\S+(.*)`).FindStringSubmatch(unit)[1])
		d := cluster.NewDaemon(cluster.Spec{Name: "copy", Binary: s.program, LogPath: filepath.Join(s.TempDir(), "log"),
			Args: func(func(string) string) []string { return args }})
		must(s.T, d.Start(s.Context()))
		s.Cleanup(func() {
			if d.Kill(); s.Failed() {
				s.Log(d.LogTail())
			}
		})
		s.copier = d
	default:
		s.Fatalf("the test cannot run: systemctl %s", line)
	}
}

// writeCopyConfig writes the manual's backup-copy.toml, for an encrypted store.
func (s *terminal) writeCopyConfig(from, to string) {
	maps.Copy(s.examples, examples{
		"s3://main/sextant?endpoint=https://s3.main.example.com&profile=main": from,
		"s3://standby/sextant?endpoint=https://s3.standby.example.com":        to,

		"STANDBY-STORE": to,
		"198.51.100.1":  freePort(s.T).String(),
	})
	config := fmt.Appendf(nil, "with = %q\n", filepath.Join(s.home, "recovery.key"))
	for _, line := range configLine.FindAllStringSubmatch(readPage(s.T, "standby"), -1) {
		config = fmt.Appendf(config, "%s = %q\n", line[1], s.replace(line[2]))
	}
	must(s.T, os.WriteFile(s.examples[copyConfigFile], config, 0o600))
}

// steps are the commands of a section that have not been run yet.
type steps struct{ left []*command }

// open returns the commands of a section, and adds values for its examples.
func (s *terminal) open(section string, values examples) *steps {
	s.Helper()
	if len(s.manual[section]) == 0 {
		s.Fatalf("the manual has no commands under %q", section)
	}
	maps.Copy(s.examples, values)
	return &steps{s.manual[section]}
}

// next runs the next command, which must contain want, and returns its standard output. flags are
// those that the manual's text says to add.
func (s *terminal) next(p *steps, want string, flags ...string) string {
	s.Helper()
	if len(p.left) == 0 || !strings.Contains(p.left[0].text, want) {
		s.Fatalf("the manual's next command is not %q", want)
	}
	c := p.left[0]
	p.left = p.left[1:]
	c.ran.Store(true)
	switch program, rest, _ := strings.Cut(c.text, " "); program {
	case "sextant":
		return s.sextant(append(s.split(rest), flags...)...)
	case "systemctl":
		s.systemctl(rest)
	case "export":
		s.env = append(s.env, rest)
	default:
		name, value, _ := strings.Cut(c.text, "=")
		s.examples["$"+name] = s.replace(value)
	}
	return ""
}

// finish runs the remaining commands.
func (s *terminal) finish(p *steps) {
	s.Helper()
	for len(p.left) > 0 {
		s.next(p, "")
	}
}
