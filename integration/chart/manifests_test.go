//go:build system

package chart

import (
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/cli"
)

func TestHelmLint(t *testing.T) {
	eachForm(t, func(t *testing.T, c chart, form string) {
		mustRun(t, c.helm, c.args("lint", form, "--strict")...)
	})
}

func TestManifestsDecodeStrictly(t *testing.T) {
	program := filepath.Join(t.TempDir(), "decode")
	// Kubernetes' types compile much faster without optimization.
	mustRun(t, root+"/scripts/retry", "go", "build", "-C", "testdata/decode", "-buildvcs=false", "-gcflags=k8s.io/...=-N -l -dwarf=false", "-ldflags=-s", "-o", program)
	eachForm(t, func(t *testing.T, c chart, form string) {
		decode := func(manifests string) error {
			cmd := exec.CommandContext(t.Context(), program)
			cmd.Stdin = strings.NewReader(manifests)
			_, err := run(cmd)
			return err
		}
		manifests := c.template(t, form)
		if err := decode(manifests); err != nil {
			t.Error(err)
		}
		for _, mistake := range []string{"hostPid: true", `hostPID: "true"`, "hostNetwork: true"} {
			if decode(strings.Replace(manifests, "hostPID: true", mistake, 1)) == nil {
				t.Errorf("the decoder accepts %q in place of hostPID", mistake)
			}
		}
	})
}

// help parses a command and its flags, and returns the command's help instead of running it.
func help(stderr io.Writer, args ...string) (text string, ok bool) {
	line := []string{"sextant"}
	for i, arg := range args {
		// A command's name has at most two words. --help would take an operand for a help topic.
		if i < 2 || strings.HasPrefix(arg, "-") {
			line = append(line, arg)
		}
	}
	var out strings.Builder
	status := cli.Main("v1", append(line, "--help"), &out, stderr)
	return out.String(), status == 0
}

func TestCommandLinesParse(t *testing.T) {
	for _, bad := range []string{"csi nodes", "segment --zones=a", "nbd --hold=soon", "cluster set --wiat a=b"} {
		if _, ok := help(io.Discard, strings.Fields(bad)...); ok {
			t.Fatalf("%q parses, so this test would find no mistakes", bad)
		}
	}
	statusHelp, _ := help(t.Output(), "status")
	eachForm(t, func(t *testing.T, c chart, form string) {
		for component, pod := range c.render(t, form).pods() {
			ours := slices.DeleteFunc(containers(pod), func(c value) bool { return !strings.Contains(c.text("image"), "/sextant:") })
			if len(ours) == 0 {
				t.Errorf("%s does not run Sextant's image", component)
			}
			for _, container := range ours {
				args := container.texts("args", "")
				if _, ok := help(t.Output(), args...); !ok || len(args) == 0 {
					t.Errorf("%s: %q does not parse", component, args)
				}
				for _, name := range container.texts("env", "name") {
					if strings.HasPrefix(name, "SEXTANT_") && !strings.Contains(statusHelp, "$"+name+"]") {
						t.Errorf("%s: commands do not read %s", component, name)
					}
				}
			}
		}
	})
}

func TestReferencesResolve(t *testing.T) {
	eachForm(t, func(t *testing.T, c chart, form string) {
		all := c.render(t, form)
		for name, o := range all {
			pod := o.at("spec template spec")
			for _, account := range append(o.texts("subjects", "name"), pod.text("serviceAccountName")) {
				if _, ok := all["ServiceAccount/"+account]; !ok && account != "" {
					t.Errorf("%s: there is no service account %s", name, account)
				}
			}
			var mounted []string
			for _, container := range containers(pod) {
				mounted = append(mounted, container.texts("volumeMounts", "name")...)
				checkArguments(t, name, container)
			}
			volumes := append(pod.texts("volumes", "name"), o.texts("spec volumeClaimTemplates", "metadata name")...)
			slices.Sort(mounted)
			wantSet(t, name+": mounted volumes", slices.Compact(mounted), strings.Join(volumes, " "))
		}
	})
}

var (
	variable = regexp.MustCompile(`\$\((\w+)\)`)
	pathFlag = regexp.MustCompile(`^--([a-z-]+)=(?:unix://|unix:)?(/.*)`)
)

// checkArguments checks that the variables in a container's arguments are defined, and that the
// paths are on its volumes.
func checkArguments(t *testing.T, object string, container value) {
	t.Helper()
	for _, arg := range container.texts("args", "") {
		for _, m := range variable.FindAllStringSubmatch(arg, -1) {
			if !slices.Contains(container.texts("env", "name"), m[1]) {
				t.Errorf("%s: %s: the variable is not defined", object, arg)
			}
		}
		m := pathFlag.FindStringSubmatch(arg)
		if m == nil || m[1] == "kubelet-registration-path" { // a path on the host
			continue
		}
		if !slices.ContainsFunc(container.texts("volumeMounts", "mountPath"), func(dir string) bool { return strings.HasPrefix(m[2]+"/", dir+"/") }) {
			t.Errorf("%s: %s: nothing is mounted there", object, arg)
		}
	}
}
