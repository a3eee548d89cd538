package login

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"log/slog"
	"maps"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/sextantdisk/sextant/internal/block"
)

// costMost bounds how long a login may take: a second, and twice that with each step beyond.
const costMost = 14

// Book has the names and passwords of a file, as htpasswd writes them: NAME:HASH in each line.
type Book struct {
	path string
	log  *slog.Logger
	turn chan struct{} // whoever has it may compute a hash
	key  [32]byte
	mu   struct {
		sync.Mutex
		written  time.Time // when the file was, that was read last
		size     int64
		wrong    string            // with it now, as the log was told
		accepted map[string][]byte // the last file that had no mistake
		hashes   map[string][]byte // those of accepted that are still in the file
		proven   map[string][]byte // what has got somebody in before, keyed: hashes take long on purpose
	}
}

// Open reads a file. Error kinds: NotFound, Invalid.
func Open(path string, log *slog.Logger) (*Book, error) {
	b := &Book{path: path, log: log, turn: make(chan struct{}, 1)}
	rand.Read(b.key[:])
	if err := b.look(); err != nil {
		return nil, err
	}
	return b, nil
}

// look reads the file if it has changed. A file that is refused admits nobody new,
// but still shuts out each user whose line was removed or changed.
func (b *Book) look() error {
	st, err := os.Stat(b.path)
	if err != nil {
		b.unreadable()
		return block.Wrap(block.NotFound, err, "users")
	}
	if st.ModTime().Equal(b.mu.written) && st.Size() == b.mu.size {
		return nil
	}
	text, err := os.ReadFile(b.path)
	if err != nil {
		b.unreadable()
		return block.Wrap(block.Invalid, err, "users")
	}
	b.mu.written, b.mu.size = st.ModTime(), st.Size()
	hashes, err := parse(b.path, string(text))
	if err != nil {
		b.retain(string(text))
		return err
	}
	b.mu.accepted, b.mu.hashes, b.mu.proven, b.mu.wrong = hashes, hashes, make(map[string][]byte), ""
	return nil
}

// unreadable shuts everybody out until the file can be read again: any user may have been removed from it.
func (b *Book) unreadable() {
	b.mu.written, b.mu.size = time.Time{}, -1
	b.retain("")
}

// retain keeps those users of the last accepted file whose lines are in text.
func (b *Book) retain(text string) {
	b.mu.hashes = make(map[string][]byte)
	for line := range strings.Lines(text) {
		name, hash, _ := strings.Cut(strings.TrimSpace(line), ":")
		if known, ok := b.mu.accepted[name]; ok && string(known) == hash {
			b.mu.hashes[name] = known
		}
	}
	maps.DeleteFunc(b.mu.proven, func(name string, _ []byte) bool { return b.mu.hashes[name] == nil })
}

func parse(path, text string) (map[string][]byte, error) {
	all := make(map[string][]byte)
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		name, hash, _ := strings.Cut(line, ":")
		cost, err := bcrypt.Cost([]byte(hash))
		switch {
		case name == "" || err != nil:
			return nil, block.Errorf(block.Invalid, "line %d of %s is not NAME:HASH with a hash of bcrypt: 'htpasswd -B %s NAME' writes such lines", i+1, path, path)
		case cost > costMost:
			return nil, block.Errorf(block.Invalid, "line %d of %s: a hash of cost %d takes too long with each login: give %d at most", i+1, path, cost, costMost)
		case all[name] != nil:
			return nil, block.Errorf(block.Invalid, "line %d of %s names %s once more", i+1, path, name)
		}
		all[name] = []byte(hash)
	}
	if len(all) == 0 {
		return nil, block.Errorf(block.Invalid, "%s names nobody: 'htpasswd -B %s NAME' adds somebody", path, path)
	}
	return all, nil
}

// Admits reports whether somebody has the password of a name.
func (b *Book) Admits(ctx context.Context, name, password string) bool {
	mac := hmac.New(sha256.New, b.key[:])
	mac.Write([]byte(name + "\x00" + password))
	shown := mac.Sum(nil)
	hash, known, before := b.find(name)
	if subtle.ConstantTimeCompare(shown, before) == 1 {
		return true
	}
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return false
	}
	if bcrypt.CompareHashAndPassword(hash, []byte(password)) != nil || !known {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if string(b.mu.hashes[name]) == string(hash) { // the file may have changed meanwhile
		b.mu.proven[name] = shown
	}
	return true
}

// find gives what is in force of a name: somebody else's hash, if there is no such name, for that takes as long.
func (b *Book) find(name string) (hash []byte, known bool, proven []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.look(); err != nil && err.Error() != b.mu.wrong {
		b.mu.wrong = err.Error()
		b.log.Warn("the users file is refused; until it is corrected, only users whose lines are unchanged can log in", "err", err)
	}
	if hash, known = b.mu.hashes[name]; !known {
		for any := range maps.Values(b.mu.hashes) {
			return any, false, nil
		}
	}
	return hash, known, b.mu.proven[name]
}
