package cli_test

import (
	"archive/tar"
	"compress/gzip"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/clustertest"
	"github.com/sextantdisk/sextant/internal/metadata/metadatatest"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/raftnode"
)

// sextantIn returns a function that runs a command in dir, and returns its standard output.
func sextantIn(t *testing.T, dir string, env ...string) func(args ...string) string {
	return func(args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sextant", args...)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), t.Output()
		out, err := cmd.Output()
		testutil.Must(t, err)
		return strings.TrimSpace(string(out))
	}
}

// readBundle returns the files of a support bundle, and checks that each file in want has that text.
func readBundle(t *testing.T, path string, want map[string]string) map[string]string {
	t.Helper()
	f, err := os.Open(path)
	testutil.Must(t, err)
	defer f.Close()
	plain, err := gzip.NewReader(f)
	testutil.Must(t, err)
	files, archive := map[string]string{}, tar.NewReader(plain)
	for header, err := archive.Next(); !errors.Is(err, io.EOF); header, err = archive.Next() {
		testutil.Must(t, err)
		data, err := io.ReadAll(archive)
		if err != nil || !json.Valid(data) {
			t.Fatalf("%s is not JSON: %v\n%s", header.Name, err, data)
		}
		files[filepath.Base(header.Name)] = string(data)
	}
	for name, text := range want {
		if !strings.Contains(files[name], text) {
			t.Errorf("%s lacks %s:\n%s", name, text, files[name])
		}
	}
	return files
}

func TestReportHasNoSecrets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	member, err := raftnode.Start(t.Context(), raftnode.Config{Dir: t.TempDir(), Listen: "127.0.0.1:0", Bootstrap: true, Logger: metadatatest.Logger()})
	testutil.Must(t, err)
	defer member.Close()
	m := metadatatest.Client(t, member.Addr())
	run := sextantIn(t, dir, "SEXTANT_METADATA="+member.Addr(), "AWS_SECRET_ACCESS_KEY=planted-aws", "VAULT_TOKEN=planted-vault")
	testutil.Must(t, os.WriteFile(filepath.Join(dir, "words"), []byte("a long planted passphrase\n"), 0o600))
	public := run("key", "make", "--out", "key")
	run("volume", "create", "db", "--size", "1GiB", "--force", "--label", "env=prod", "--encrypt", public, "--encrypt", "passphrase", "--passphrase-file", "words")
	run("volume", "set", "db", "--label", "db-password=planted")
	key, err := os.ReadFile(filepath.Join(dir, "key"))
	testutil.Must(t, err)
	private, keyID := string(regexp.MustCompile(`AGE-SECRET-KEY-\w+`).Find(key)), "AKIA"+strings.Repeat("X", 16)
	secrets := []string{"planted", private, keyID}
	v, err := m.Volume(t.Context(), "db")
	testutil.Must(t, err)
	for _, h := range v.Keys.Holders {
		secrets = append(secrets, base64.StdEncoding.EncodeToString(h.Wrapped), hex.EncodeToString(h.Wrapped))
	}
	// Unlike the command, the API accepts any text. Each value stays in an event.
	for _, text := range []string{"/" + private, "/" + keyID, "/x?a=b&X-Amz-Signature=planted", `s3://user:a/"@&planted@bucket/x`} {
		_, err := m.SetSettings(t.Context(), []metadata.SettingText{{Name: "backup", Value: text}})
		testutil.Must(t, err)
	}
	files := readBundle(t, filepath.Join(dir, run("report")), map[string]string{
		"report.json": `"complete": true`, "volumes.json": `"env": "prod"`, "events.json": "volume-created", "backups.json": `"db"`,
		"settings.json": "s3://REDACTED@bucket/x", "status.json": member.Addr(), "members.json": `"applied"`, "nodes.json": "[]",
	})
	for name, text := range files {
		for _, secret := range secrets {
			if strings.Contains(text, secret) {
				t.Errorf("%s has the secret %q", name, secret)
			}
		}
	}
}

func TestReportWithoutLeader(t *testing.T) {
	t.Parallel()
	c, dir := clustertest.Start(t, clustertest.Options{Members: 3, NoBackup: true}), t.TempDir()
	testutil.Eventually(t, "the last member knows all members", func() bool {
		info, err := c.Client.ClusterInfoAt(t.Context(), c.Metadata[2])
		return err == nil && len(info.Members) == 3
	})
	c.StopMember(t, 0)
	c.StopMember(t, 1)
	path := filepath.Join(dir, "report.tar.gz")
	// A member that takes over a second to accept the connection counts as down.
	testutil.Eventually(t, "a report from the last member", func() bool {
		out, err := exec.CommandContext(t.Context(), "sextant", "report", "--out", path, "--timeout", "4s", "--metadata", c.Metadata[2]).CombinedOutput()
		t.Logf("%s", out)
		return err == nil
	})
	files := readBundle(t, path, map[string]string{"report.json": `"complete": false`, "members.json": `"applied"`})
	if n := strings.Count(files["members.json"], `"error"`); n != 2 {
		t.Errorf("%d members are reported as down, want 2:\n%s", n, files["members.json"])
	}
}
