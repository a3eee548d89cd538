package holder

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"sync"
	"unicode/utf8"

	"filippo.io/age"

	"github.com/sextantdisk/sextant/internal/block"
)

// recipient is an age public key. It can only wrap, because the private key is elsewhere.
type recipient struct{ to *age.X25519Recipient }

func newRecipient(name string) (Holder, error) {
	to, err := age.ParseX25519Recipient(name)
	if err != nil {
		return nil, block.Errorf(block.Invalid, "%q is not a valid age recipient: it must have 62 characters, as printed by 'sextant key make'", name)
	}
	return recipient{to}, nil
}

func (r recipient) Names() []string { return []string{r.to.String()} }

func (r recipient) Wrap(_ context.Context, secret []byte) ([]byte, error) {
	return encrypt(secret, r.to)
}

func (r recipient) Unwrap(context.Context, []byte) ([]byte, error) {
	return nil, block.Errorf(block.NotFound, "the private key of %s is not here", r.to)
}

// identities holds the private keys from a file. They are hidden behind a function so that printing
// the struct does not reveal them.
type identities struct {
	names []string
	keys  func() []age.Identity
}

func (i identities) Names() []string { return i.names }

func (i identities) Wrap(_ context.Context, secret []byte) ([]byte, error) {
	to, err := age.ParseX25519Recipient(i.names[0])
	if err != nil {
		return nil, block.Wrap(block.Invalid, err, "%s", i.names[0])
	}
	return encrypt(secret, to)
}

func (i identities) Unwrap(_ context.Context, wrapped []byte) ([]byte, error) {
	return decrypt(wrapped, i.keys()...)
}

const minPassphraseLength = 16

// workFactor is the scrypt cost, 2^18. Each passphrase attempt takes about a second and 256 MiB of
// memory. Tests lower it.
var workFactor = 18

// scryptMu serializes passphrase hashing, so that volumes opened at the same time do not use 256 MiB
// each.
var scryptMu sync.Mutex

// endScrypt frees the memory of a passphrase attempt and then unlocks scryptMu. Otherwise the memory
// would linger until the runtime collects it, and consecutive attempts would add up.
func endScrypt() {
	debug.FreeOSMemory()
	scryptMu.Unlock()
}

// passphrase is a passphrase that was typed or read from a file. It is hidden behind a function so
// that printing the struct does not reveal it.
type passphrase struct{ text func() string }

// newPassphrase validates a passphrase that will be used to wrap keys.
func newPassphrase(text string) (Holder, error) {
	text, err := normalizePassphrase("the passphrase", text)
	if err != nil {
		return nil, err
	}
	if n := utf8.RuneCountInString(text); n < minPassphraseLength {
		return nil, block.Errorf(block.Invalid, "a passphrase of %d characters is too short: "+
			"the wrapped keys are on every disk and in every backup, where a thief can guess passphrases offline. "+
			"Use at least %d characters, such as five random words", n, minPassphraseLength)
	}
	return passphrase{text: func() string { return text }}, nil
}

func (passphrase) Names() []string { return []string{passphraseName} }

func (p passphrase) Wrap(_ context.Context, secret []byte) ([]byte, error) {
	to, err := age.NewScryptRecipient(p.text())
	if err != nil {
		return nil, block.Errorf(block.Invalid, "the passphrase is empty")
	}
	to.SetWorkFactor(workFactor)
	scryptMu.Lock()
	defer endScrypt()
	return encrypt(secret, to)
}

func (p passphrase) Unwrap(_ context.Context, wrapped []byte) ([]byte, error) {
	key, err := age.NewScryptIdentity(p.text())
	if err != nil {
		return nil, block.Errorf(block.Invalid, "the passphrase is empty")
	}
	key.SetMaxWorkFactor(workFactor) // a tampered record must not exhaust memory
	scryptMu.Lock()
	defer endScrypt()
	return decrypt(wrapped, key)
}

func encrypt(secret []byte, to age.Recipient) ([]byte, error) {
	var out bytes.Buffer
	w, err := age.Encrypt(&out, to)
	if err == nil {
		_, err = w.Write(secret)
		err = errors.Join(err, w.Close())
	}
	if err != nil {
		return nil, block.Wrap(block.Invalid, err, "wrapping keys")
	}
	return out.Bytes(), nil
}

func decrypt(wrapped []byte, with ...age.Identity) ([]byte, error) {
	r, err := age.Decrypt(bytes.NewReader(wrapped), with...)
	if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
		return nil, block.Errorf(block.NotFound, "the keys were wrapped for another key or passphrase")
	}
	var secret []byte
	if err == nil {
		secret, err = io.ReadAll(io.LimitReader(r, maxSecret+1))
	}
	if err == nil && len(secret) > maxSecret {
		err = fmt.Errorf("it is longer than %d bytes", maxSecret)
	}
	if err != nil {
		return nil, block.Wrap(block.Corrupt, err, "unwrapping keys")
	}
	return secret, nil
}
