package holder

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"filippo.io/age"
	"golang.org/x/text/unicode/norm"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/vfs"
)

// MakeFile generates a private key in a new file that only its owner can read. It returns the
// recipient (public key) to wrap keys for. Error kinds: Exists; Unavailable.
func MakeFile(path string) (recipient string, err error) {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return "", block.Wrap(block.Unavailable, err, "generating a key")
	}
	recipient = key.Recipient().String()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return "", block.Errorf(block.Exists, "%s already exists, and was not overwritten: volumes may need it", path)
	} else if err != nil {
		return "", block.Wrap(block.Unavailable, err, "generating a key")
	}
	_, err = fmt.Fprintf(f, "# created: %s\n# public key: %s\n%s\n", time.Now().Format(time.RFC3339), recipient, key)
	if err = errors.Join(err, f.Sync(), f.Close(), vfs.OS().SyncDir(filepath.Dir(path))); err != nil {
		_ = os.Remove(path) // best effort; err is the error to report
		return "", block.Wrap(block.Unavailable, err, "writing %s", path)
	}
	return recipient, nil
}

const maxFileBytes = 64 << 10

// readSecret reads a file that holds a secret, and refuses one that other users can access. A path
// that names no file may be the secret itself, so errors repeat it only if it looks like a file
// name (C11).
func readSecret(path string) (string, error) {
	if err := checkNotSecret(path); err != nil {
		return "", err
	}
	if path == "" {
		return "", block.Errorf(block.Invalid, "the name of the key file is empty")
	}
	st, err := os.Stat(path)
	switch {
	case err != nil && !printable(path):
		return "", block.Errorf(block.NotFound, "no such file (the name is not shown, in case it is a secret): "+
			"put the secret in a file, and pass the file's name")
	case errors.Is(err, fs.ErrNotExist):
		return "", block.Errorf(block.NotFound, "%s does not exist", path)
	case err != nil:
		return "", block.Wrap(block.Invalid, err, "reading a key")
	case !st.Mode().IsRegular() || st.Size() > maxFileBytes:
		return "", block.Errorf(block.Invalid, "%s is not a key file", path)
	case st.Mode().Perm()&0o007 != 0:
		return "", block.Errorf(block.Invalid, "all users can read %s. Run: chmod o= %s", path, path)
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrPermission) {
		return "", block.Errorf(block.Invalid, "this program runs as user %d, which cannot read %s. Run: chown %d %s", os.Getuid(), path, os.Getuid(), path)
	} else if err != nil {
		return "", block.Wrap(block.Invalid, err, "reading a key")
	}
	return decodeText(path, string(text))
}

// ReadPassphrase reads a passphrase from a file with a single line. Error kinds: Invalid; NotFound.
func ReadPassphrase(path string) (string, error) {
	text, err := readSecret(path)
	if err != nil {
		return "", err
	}
	if text, err = normalizePassphrase(path, text); err != nil {
		return "", err
	}
	if text == "" || strings.ContainsAny(text, "\r\n\x00") {
		return "", block.Errorf(block.Invalid, "%s contains neither a private key from 'sextant key make' nor a one-line passphrase", path)
	}
	return text, nil
}

// openFile returns the holder for a file that contains age private keys or a passphrase.
func openFile(path string) (Holder, error) {
	text, err := readSecret(path)
	if err != nil {
		return nil, err
	}
	if strings.Contains(text, agePrivate) {
		return parseIdentities(path, text)
	}
	if strings.HasPrefix(text, agePrefix) || strings.HasPrefix(text, "# created: ") {
		return nil, block.Errorf(block.Invalid, "%s contains no private key (a line that begins with %s)", path, agePrivate)
	}
	line, err := ReadPassphrase(path)
	return passphrase{text: func() string { return line }}, err
}

func parseIdentities(path, text string) (Holder, error) {
	keys, err := age.ParseIdentities(bytes.NewReader([]byte(text)))
	if err != nil {
		return nil, block.Errorf(block.Invalid, "a private key in %s is incomplete or damaged", path) // err may quote the key
	}
	found := identities{keys: func() []age.Identity { return keys }}
	for _, key := range keys {
		own, ok := key.(*age.X25519Identity)
		if !ok {
			return nil, block.Errorf(block.Invalid, "%s contains an unsupported type of key: create one with 'sextant key make'", path)
		}
		found.names = append(found.names, own.Recipient().String())
	}
	return found, nil
}

// byteOrderMark is what Windows editors put at the start of a UTF-8 file.
const byteOrderMark = "\uFEFF"

// decodeText checks that text is UTF-8 and strips a byte order mark. from names the source of the
// text, for errors. Error kind: Invalid.
func decodeText(from, text string) (string, error) {
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
		return "", block.Errorf(block.Invalid, "%s is in UTF-16: save it as UTF-8", from)
	}
	if !utf8.ValidString(text) {
		return "", block.Errorf(block.Invalid, "%s is not in UTF-8, but in an older encoding, such as Latin-1: save it as UTF-8", from)
	}
	return strings.TrimPrefix(text, byteOrderMark), nil
}

// normalizePassphrase normalizes a passphrase, so that it does not depend on the editor or keyboard. It
// converts the text to Unicode NFC and trims invisible characters from both ends. Error kind:
// Invalid.
func normalizePassphrase(from, text string) (string, error) {
	text, err := decodeText(from, text)
	if err != nil {
		return "", err
	}
	text = strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || string(r) == byteOrderMark })
	return norm.NFC.String(text), nil
}

const maxNameBytes = 255

// CheckNotPrivateKey returns an error if word contains a private key, either an age key or a certificate's key.
// The error does not repeat the word (C11). Error kind: Invalid.
func CheckNotPrivateKey(word string) error {
	if text := strings.ToUpper(word); strings.Contains(text, agePrivate) || strings.Contains(text, "PRIVATE KEY-----") {
		return block.Errorf(block.Invalid, "this is a private key, and the command line or settings have now exposed it: "+
			"create a new key, and pass the name of its file. To encrypt a volume, use the public key, which begins with %s (see 'sextant key make')",
			agePrefix)
	}
	return nil
}

// checkNotSecret returns an error if word cannot be a name and must be the text of a secret.
func checkNotSecret(word string) error {
	if err := CheckNotPrivateKey(word); err != nil {
		return err
	}
	if strings.ContainsFunc(word, unicode.IsControl) ||
		slices.ContainsFunc(strings.Split(word, "/"), func(part string) bool { return len(part) > maxNameBytes }) {
		return block.Errorf(block.Invalid, "expected a file name, but got a file's contents; the command line or settings have now exposed them")
	}
	return nil
}

// fileName matches the conventional names of files that hold secrets.
var fileName = regexp.MustCompile(`^[\w.~/-]*\.(key|age|txt|pass|passphrase|secret|pem|conf)$`)

// printable reports whether an argument that names no secret file is safe to repeat in a message,
// because it was clearly meant as a path. A slash or a dot is not enough evidence: passphrases
// contain them too, such as the output of 'openssl rand -base64'. Beginning with an existing
// directory is enough.
func printable(word string) bool {
	if checkNotSecret(word) != nil {
		return false
	}
	if _, err := os.Stat(word); err == nil {
		return true
	}
	if top, _, inside := strings.Cut(strings.TrimPrefix(word, "/"), "/"); inside && top != "" {
		if st, err := os.Stat(word[:strings.Index(word, top)+len(top)]); err == nil && st.IsDir() {
			return true
		}
	}
	return fileName.MatchString(word)
}

// NotKey is the former name of CheckNotPrivateKey.
//
// Deprecated: Use CheckNotPrivateKey.
func NotKey(word string) error { return CheckNotPrivateKey(word) }
