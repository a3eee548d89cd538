package holder_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/volume/holder"
)

// turned is a script that changes every byte and is its own inverse.
const turned = `exec tr '\000-\377' '\200-\377\000-\177'`

// script writes a shell script and returns its name as a key holder.
func script(t *testing.T, body string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "kms")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+body+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	return "command:" + path
}

// TestCommandsAreBounded checks that a key program is limited in time and output, and that errors
// say why it failed.
func TestCommandsAreBounded(t *testing.T) {
	wrap := func(ctx context.Context, name string) error {
		_, err := toWrap(t, name)[0].Wrap(ctx, []byte("secret"))
		return err
	}
	for body, want := range map[string]string{
		"echo no such   key >&2; exit 3": "kms wrap: no such key: exit status 3",
		"cat /dev/zero":                  "wrote more than 2048 bytes",
		"cat >/dev/null":                 "wrote no output",
	} {
		if err := wrap(t.Context(), script(t, body)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", body, err, want)
		}
	}
	if err := wrap(t.Context(), "command:sextant-has-no-such-program"); !errors.Is(err, block.Invalid) ||
		!strings.Contains(err.Error(), "no such program in PATH") {
		t.Errorf("a missing program: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	began := time.Now()
	if err := wrap(ctx, script(t, "sleep 300 & sleep 300")); !errors.Is(err, block.Unavailable) || time.Since(began) > testutil.Patience() {
		t.Errorf("a program that hangs: %v after %v", err, time.Since(began))
	}
	got, err := toWrap(t, script(t, `[ "$1" = wrap ] && cat`))[0].Wrap(t.Context(), []byte("secret"))
	if err != nil || string(got) != "secret" {
		t.Errorf("a program was given %q, %v", got, err)
	}
}

const token = "s.let-me-in"

// fakeVault starts a fake of Vault's transit engine on loopback. It has the key transit/sextant.
func fakeVault(t *testing.T) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in struct{ Plaintext, Ciphertext string }
		if err := json.NewDecoder(r.Body).Decode(&in); err != nil || r.Method != http.MethodPost {
			t.Errorf("Vault got the request %s with %v", r.Method, err)
		}
		answer := map[string]any{}
		switch {
		case r.Header.Get("X-Vault-Token") != token:
			w.WriteHeader(http.StatusForbidden)
			answer["errors"] = []string{"permission denied"}
		case r.URL.Path == "/v1/transit/encrypt/sextant":
			answer["data"] = map[string]string{"ciphertext": "vault:v1:" + rot(in.Plaintext)}
		case r.URL.Path == "/v1/transit/decrypt/sextant":
			answer["data"] = map[string]string{"plaintext": rot(strings.TrimPrefix(in.Ciphertext, "vault:v1:"))}
		case r.URL.Path == "/v1/moved/encrypt/sextant":
			http.Redirect(w, r, "/v1/transit/encrypt/sextant", http.StatusTemporaryRedirect)
			return
		default:
			w.WriteHeader(http.StatusBadRequest)
			answer["errors"] = []string{"encryption key not found"}
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Error(err)
		}
	}))
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	s.StartTLS()
	t.Cleanup(s.Close)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("VAULT_TOKEN", "")
	t.Setenv("VAULT_NAMESPACE", "")
	t.Setenv("VAULT_ADDR", s.URL)
	t.Setenv("VAULT_CACERT", file(t, certificateOf(s)))
	t.Setenv("VAULT_TOKEN_FILE", file(t, token+"\n"))
	return s
}

func certificateOf(s *httptest.Server) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

// rot is its own inverse.
func rot(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r >= '0' && r <= '9':
			return '9' - r + '0'
		case r >= 'a' && r <= 'z':
			return 'A' + r - 'a'
		case r >= 'A' && r <= 'Z':
			return 'a' + r - 'A'
		}
		return r
	}, s)
}

func TestVaultVariablesWithoutAShell(t *testing.T) {
	t.Setenv("VAULT_ADDR", fakeVault(t).URL+" \r")
	for _, name := range []string{"VAULT_TOKEN_FILE", "VAULT_CACERT"} {
		if err := os.Rename(os.Getenv(name), filepath.Join(os.Getenv("HOME"), name)); err != nil {
			t.Fatal(err)
		}
		t.Setenv(name, "~/"+name)
	}
	if _, err := toWrap(t, "vault:transit/sextant")[0].Wrap(t.Context(), []byte("secret")); err != nil {
		t.Error(err)
	}
}

// TestVaultErrors checks that each kind of Vault failure produces an error that names its cause.
func TestVaultErrors(t *testing.T) {
	s := fakeVault(t)
	wrap := func(name string) error {
		_, err := toWrap(t, name)[0].Wrap(t.Context(), []byte("secret"))
		return err
	}
	expect := func(err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), token) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	expect(wrap("vault:transit/other"), "encryption key not found")
	expect(wrap("vault:moved/sextant"), "307 Temporary Redirect")
	t.Setenv("VAULT_TOKEN_FILE", file(t, "old"))
	expect(wrap("vault:transit/sextant"), "permission denied); the token is from "+os.Getenv("VAULT_TOKEN_FILE"))
	t.Setenv("VAULT_TOKEN_FILE", file(t, "\n"))
	expect(wrap("vault:transit/sextant"), os.Getenv("VAULT_TOKEN_FILE")+" is empty")
	t.Setenv("VAULT_TOKEN_FILE", file(t, "Key    Value\ntoken  "+token+"\n"))
	expect(wrap("vault:transit/sextant"), "has several lines")
	t.Setenv("VAULT_TOKEN_FILE", "")
	t.Setenv("VAULT_TOKEN", token)
	expect(wrap("vault:transit/sextant"), "VAULT_TOKEN is ignored")
	if err := os.WriteFile(filepath.Join(os.Getenv("HOME"), ".vault-token"), []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := wrap("vault:transit/sextant"); err != nil {
		t.Errorf("with the token of 'vault login': %v", err)
	}
	t.Setenv("VAULT_CACERT", file(t, "none"))
	expect(wrap("vault:transit/sextant"), "VAULT_CACERT: there is no certificate")
	t.Setenv("VAULT_CACERT", "")
	expect(wrap("vault:transit/sextant"), "certificate")
	s.Close()
	if err := wrap("vault:transit/sextant"); !errors.Is(err, block.Unavailable) {
		t.Errorf("with Vault down: %v", err)
	}
	t.Setenv("VAULT_ADDR", "")
	expect(wrap("vault:transit/sextant"), "VAULT_ADDR is not set")
	t.Setenv("VAULT_ADDR", "http://me:"+token+"@vault.example.org")
	expect(wrap("vault:transit/sextant"), "keys would cross the network in plain text")
}

// TestVaultRequiresTLS checks which Vault addresses are accepted. It opens no connection.
func TestVaultRequiresTLS(t *testing.T) {
	for address, good := range map[string]bool{
		"https://vault.example.org:8200": true, "http://127.0.0.1:8200": true, "http://[::1]:8200": true, "http://localhost:8200": true,
		"http://vault.example.org:8200": false, "http://192.0.2.1": false, "vault.example.org:8200": false, "unix:///run/vault": false, "": false,
	} {
		t.Setenv("VAULT_ADDR", address)
		if got, err := holder.VaultAddress(); (err == nil) != good {
			t.Errorf("%q gives %q, %v", address, got, err)
		}
	}
}

// TestE9OneHolderIsUnreachable checks that another holder opens the volume when one is unreachable.
func TestE9OneHolderIsUnreachable(t *testing.T) {
	s := fakeVault(t)
	key, recipient := keyFile(t)
	v := volume(t, 1, "vault:transit/sextant", recipient)
	s.Close()
	if _, err := holder.Unlock(t.Context(), v, toUnwrap(t, "vault:transit/sextant", key), gateway); err != nil {
		t.Errorf("the key file does not help: %v", err)
	}
	if _, err := holder.Unlock(t.Context(), v, toUnwrap(t, "vault:transit/sextant"), gateway); !errors.Is(err, block.Unavailable) {
		t.Errorf("Vault is down: %v", err)
	}
}
