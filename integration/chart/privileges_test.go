//go:build system

package chart

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// readers returns the containers that can read a Secret, as "COMPONENT/CONTAINER".
func (all objects) readers(secret string) (names []string) {
	for component, pod := range all.pods() {
		for _, container := range containers(pod) {
			mounts := slices.ContainsFunc(pod.list("volumes"), func(v value) bool {
				return v.text("secret secretName") == secret && slices.Contains(container.texts("volumeMounts", "name"), v.text("name"))
			})
			if mounts || slices.Contains(container.texts("envFrom", "secretRef name"), secret) {
				names = append(names, component+"/"+container.text("name"))
			}
		}
	}
	return names
}

func TestU18OnlyGatewaysAndControllerHaveKeys(t *testing.T) {
	all := packageChart(t).render(t, "inside-full")
	for _, secret := range []string{"volume-keys", "s3-keys"} {
		wantSet(t, "readers of "+secret, all.readers(secret), "gateway/sextant controller/sextant")
	}
}

func TestU22OnlyCertificateContainersHaveTheCA(t *testing.T) {
	all := packageChart(t).render(t, "inside-full", "--set=tls.gatewaySecret=gateway-cert")
	wantSet(t, "readers of the gateway's certificate", all.readers("gateway-cert"), "gateway/sextant")
	wantSet(t, "readers of the CA", all.readers("ca"), `settings/issue-certificate
		controller/issue-certificate controller/renew-certificate
		metadata/issue-certificate metadata/renew-certificate
		segment/issue-certificate segment/renew-certificate`)
}

func TestU22PolicyCoversEveryPort(t *testing.T) {
	all := packageChart(t).render(t, "inside", "--set=backup.url=s3://bucket", "--set-json=networkPolicy.metricsFrom=[]")
	policy := all["NetworkPolicy/sextant"].at("spec")
	rules := policy.list("ingress")
	if len(rules) != 1 || !slices.Equal(rules[0].texts("from", "podSelector"), []string{policy.text("podSelector")}) {
		t.Errorf("the policy must admit exactly the pods that it selects: %v", policy)
	}
	var inPodNetwork []string
	for component, pod := range all.pods() {
		if !pod.has("hostNetwork") {
			inPodNetwork = append(inPodNetwork, component)
			continue
		}
		if text := pod.text("containers"); strings.Contains(text, "--http") || strings.Contains(text, "SEXTANT_METADATA") {
			t.Errorf("%s is in the host's network, but listens on a port or connects to the members", component)
		}
	}
	wantSet(t, "selected pods", policy.list("podSelector matchExpressions")[0].texts("values", ""), strings.Join(inPodNetwork, " "))
}

func TestPodsHaveOnlyThePrivilegesTheyNeed(t *testing.T) {
	var privileged, asRoot, withToken []string
	for component, pod := range packageChart(t).render(t, "inside").pods() {
		if pod.text("securityContext runAsNonRoot") != "true" {
			asRoot = append(asRoot, component)
		}
		if pod.text("automountServiceAccountToken") != "false" {
			withToken = append(withToken, component)
		}
		for _, container := range containers(pod) {
			if container.text("securityContext allowPrivilegeEscalation") != "false" {
				privileged = append(privileged, component+"/"+container.text("name"))
			}
		}
	}
	wantSet(t, "privileged containers", privileged, "node/sextant")
	wantSet(t, "pods that run as root", asRoot, "node gateway")
	wantSet(t, "pods with a token", withToken, "controller")
}

// A permission is one verb on one resource, in a Role or a ClusterRole.
type permission struct{ role, group, resource, verb string }

func (all objects) permissions() map[permission]bool {
	granted := map[permission]bool{}
	for _, o := range all {
		for _, rule := range o.list("rules") {
			for _, resource := range rule.texts("resources", "") {
				for _, verb := range rule.texts("verbs", "") {
					granted[permission{o.text("kind"), rule.text("apiGroups"), resource, verb}] = true
				}
			}
		}
	}
	return granted
}

// unneeded reports whether the chart omits a permission of the sidecars on purpose.
func (p permission) unneeded() bool {
	switch p.resource {
	case "nodes": // for topology
		return true
	case "csistoragecapacities", "replicasets", "pods": // for capacity tracking and offline growth
		return true
	case "events": // client-go's recorder only creates and patches
		return p.verb != "create" && p.verb != "patch"
	case "leases": // its leader election only gets, creates and updates
		return p.verb == "list" || p.verb == "watch" || p.verb == "delete"
	}
	return strings.HasPrefix(p.resource, "volumegroupsnapshot") // U16
}

// publishedRoles returns the roles in the source of a sidecar, at the version of its image.
func publishedRoles(t *testing.T, sidecar value) objects {
	t.Helper()
	name := sidecar.text("name")
	_, version, _ := strings.Cut(sidecar.text("image"), ":")
	major, _, _ := strings.Cut(version, ".")
	source := "github.com/kubernetes-csi/external-" + name + "/" + major + "@" + version
	mustRun(t, root+"/scripts/retry", "go", "-C", t.TempDir(), "mod", "download", source) // with -json, each attempt would print
	out := mustRun(t, "go", "-C", t.TempDir(), "mod", "download", "-json", source)
	var module struct{ Dir string }
	if err := json.Unmarshal([]byte(out), &module); err != nil {
		t.Fatal(err)
	}
	file := "rbac.yaml"
	if name == "snapshotter" {
		file = "csi-snapshotter/rbac-csi-snapshotter.yaml"
	}
	text, err := os.ReadFile(filepath.Join(module.Dir, "deploy/kubernetes", file))
	if err != nil {
		t.Fatal(err)
	}
	return parse(t, string(text))
}

func TestRolesMatchThoseOfTheSidecars(t *testing.T) {
	all := packageChart(t).render(t, "outside", "--set=snapshots.enabled=true")
	published := map[permission]bool{}
	for _, sidecar := range all.pods()["controller"].list("containers")[1:] {
		maps.Copy(published, publishedRoles(t, sidecar).permissions())
	}
	granted := all.permissions()
	for p := range granted {
		if !published[p] || p.unneeded() {
			t.Errorf("no sidecar needs %v", p)
		}
	}
	for p := range published {
		if !granted[p] && !p.unneeded() {
			t.Errorf("a sidecar needs %v", p)
		}
	}
}
