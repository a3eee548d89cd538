//go:build system

package backup

import (
	"bytes"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/sextantdisk/sextant/integration/cluster"
)

const enableVersioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"

// account sends signed requests to a server that the test has started.
type account struct {
	*testing.T
	server string
	aws.Credentials
}

func rootAccount(t *testing.T, server string) account {
	return account{t, server, aws.Credentials{AccessKeyID: accessKey, SecretAccessKey: secretKey}}
}

// expect sends a request, checks its status, and returns the reply. The path "/" addresses STS.
func (a account) expect(status int, method, path, body string) []byte {
	a.Helper()
	r, err := http.NewRequestWithContext(a.Context(), method, "http://"+a.server+path, strings.NewReader(body))
	must(a.T, err)
	service, hash, sum := "s3", sha256.Sum256([]byte(body)), md5.Sum([]byte(body))
	if path == "/" {
		service = "sts"
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r.Header.Set("X-Amz-Content-Sha256", hex.EncodeToString(hash[:]))
	r.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	must(a.T, v4.NewSigner().SignHTTP(a.Context(), a.Credentials, r, hex.EncodeToString(hash[:]), service, "us-east-1", time.Now()))
	resp, err := http.DefaultClient.Do(r)
	must(a.T, err)
	defer resp.Body.Close()
	reply, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		a.Fatalf("%s %s: status %d, want %d (error: %v)\n%s", method, path, resp.StatusCode, status, err, reply)
	}
	return reply
}

func (a account) address() string { return prefixAt(a.server, "sextant") }

// check runs 'backup check', which must succeed and print want. It returns versions_protected.
func (a account) check(want string) bool {
	a.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(a.Context(), cluster.Build(a.T), "backup", "check", a.address(), "--output", "json")
	cmd.Env = append(os.Environ(), "AWS_ACCESS_KEY_ID="+a.AccessKeyID, "AWS_SECRET_ACCESS_KEY="+a.SecretAccessKey, "AWS_SESSION_TOKEN="+a.SessionToken)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil || !strings.Contains(string(out), want) {
		a.Fatalf("backup check: %v; want %q in:\n%s%s", err, want, out, &stderr)
	}
	var result struct {
		Protected bool `json:"versions_protected"`
	}
	must(a.T, json.Unmarshal(out, &result))
	return result.Protected
}

// manualPolicy returns the manual's bucket policy, with another Principal line.
func manualPolicy(t *testing.T, principal string) string {
	page, err := os.ReadFile("../../docs/operating/ransomware.md")
	must(t, err)
	_, rest, _ := strings.Cut(string(page), "```json\n")
	policy, _, _ := strings.Cut(rest, "```")
	return regexp.MustCompile(`"Principal".*`).ReplaceAllString(policy, principal)
}

// TestK50CheckFindsUnsuitableBuckets uses versitygw, which gives a version a new date when it
// becomes noncurrent.
func TestK50CheckFindsUnsuitableBuckets(t *testing.T) {
	t.Parallel()
	dir, users, at := t.TempDir(), t.TempDir(), freePort(t)
	must(t, os.WriteFile(filepath.Join(users, "users.json"), []byte(`{"accessAccounts": {"gw": {"access": "gw", "secret": "test", "role": "user"}}}`), 0o600))
	startServer(t, nil, findProgram(t, "versitygw"), "--port", at.String(), "--access", accessKey, "--secret", secretKey, "--quiet", "--iam-dir", users,
		"posix", "--versioning-dir", t.TempDir(), dir)
	root := rootAccount(t, awaitS3(t, at))
	gateway := account{t, root.server, aws.Credentials{AccessKeyID: "gw", SecretAccessKey: "test"}}
	root.expect(http.StatusOK, http.MethodPut, "/"+bucket, "")
	unversioned := root.check("has no versioning")
	root.expect(http.StatusOK, http.MethodPut, "/"+bucket+"?versioning", enableVersioning)
	root.expect(http.StatusNoContent, http.MethodPut, "/"+bucket+"?policy", manualPolicy(t, `"Principal": {"AWS": "gw"},`))
	if unversioned || root.check("can remove versions") || gateway.check("does not keep the true dates") {
		t.Error("backup check calls the versions protected")
	}
}
