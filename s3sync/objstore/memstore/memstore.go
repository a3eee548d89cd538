package memstore

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
)

// Request describes a store request to the Before and After hooks.
type Request struct {
	Verb string       // "put", "get", "list" or "delete"
	Key  objstore.Key // for "list", the prefix
}

// Counts are the requests that reached a store, and the bytes that they transferred.
type Counts struct {
	Puts, Gets, Lists, Deletes int
	Written, Read              block.ByteCount
}

// Store holds objects in memory. Set its hooks before use; they may be called concurrently.
type Store struct {
	// Before may delay or refuse a request. After may delay or lose the reply to one that
	// succeeded. No lock is held while they run.
	Before, After func(Request) error
	// PageSize returns the most objects that the next page may have; at least one is returned.
	PageSize func() int
	// Unlisted reports whether listings omit an object that exists, as a stale cache does. It
	// must not call the store.
	Unlisted func(objstore.Key) bool

	mu struct {
		sync.Mutex
		objects  map[objstore.Key][]byte // values are never modified in place
		keys     []objstore.Key          // sorted
		archived map[objstore.Key]bool
		counts   Counts
	}
}

// New returns an empty store.
func New() *Store {
	s := new(Store)
	s.mu.objects, s.mu.archived = map[objstore.Key][]byte{}, map[objstore.Key]bool{}
	return s
}

// Clone returns an independent store with the same objects, and no hooks or counts.
func (s *Store) Clone() *Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := new(Store)
	c.mu.objects, c.mu.keys, c.mu.archived = maps.Clone(s.mu.objects), slices.Clone(s.mu.keys), maps.Clone(s.mu.archived)
	return c
}

// String implements objstore.Store.
func (s *Store) String() string { return "memory" }

// Counts returns the totals so far.
func (s *Store) Counts() Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.counts
}

// do runs f under the store's lock, after the Before hook and before the After hook.
func (s *Store) do(ctx context.Context, verb string, k objstore.Key, f func() error) error {
	if err := ctx.Err(); err != nil {
		return block.Wrap(block.Unavailable, err, "%s %s", verb, k)
	}
	r := Request{verb, k}
	if s.Before != nil {
		if err := s.Before(r); err != nil {
			return err
		}
	}
	s.mu.Lock()
	err := f()
	s.mu.Unlock()
	if err == nil && s.After != nil {
		err = s.After(r)
	}
	return err
}

// Put implements objstore.Store.
func (s *Store) Put(ctx context.Context, k objstore.Key, data []byte) error {
	if err := k.Check(); err != nil {
		return err
	}
	return s.do(ctx, "put", k, func() error {
		s.mu.counts.Puts++
		s.mu.counts.Written += block.ByteCount(len(data))
		if _, ok := s.mu.objects[k]; ok {
			return block.Errorf(block.Exists, "%s", k)
		}
		s.setLocked(k, slices.Clone(data))
		return nil
	})
}

func (s *Store) setLocked(k objstore.Key, data []byte) {
	if i, ok := slices.BinarySearch(s.mu.keys, k); !ok {
		s.mu.keys = slices.Insert(s.mu.keys, i, k)
	}
	s.mu.objects[k] = data
}

// Get implements objstore.Store.
func (s *Store) Get(ctx context.Context, k objstore.Key, offset, length block.ByteCount) (p []byte, err error) {
	err = s.do(ctx, "get", k, func() error {
		s.mu.counts.Gets++
		o, ok := s.mu.objects[k]
		switch size := block.ByteCount(len(o)); {
		case !ok:
			return block.Errorf(block.NotFound, "%s", k)
		case s.mu.archived[k]:
			return block.Wrap(block.Invalid, objstore.ErrArchived, "%s", k)
		case offset > size || length > size-offset:
			return block.Errorf(block.Corrupt, "%s has %d bytes, too few to read %d bytes at offset %d", k, size, length, offset)
		}
		p = slices.Clone(o[offset:][:length])
		s.mu.counts.Read += length
		return nil
	})
	return p, err
}

// List implements objstore.Store.
func (s *Store) List(ctx context.Context, prefix string, after objstore.Key) (found []objstore.Object, more bool, err error) {
	return s.ListUpTo(ctx, prefix, after, objstore.MaxListed)
}

// ListUpTo implements objstore.Lister.
func (s *Store) ListUpTo(ctx context.Context, prefix string, after objstore.Key, limit int) (found []objstore.Object, more bool, err error) {
	if s.PageSize != nil {
		limit = min(limit, max(s.PageSize(), 1))
	}
	err = s.do(ctx, "list", objstore.Key(prefix), func() error {
		s.mu.counts.Lists++
		for _, k := range s.fromLocked(max(objstore.Key(prefix), after)) {
			if !strings.HasPrefix(string(k), prefix) {
				break
			}
			if k == after || s.Unlisted != nil && s.Unlisted(k) {
				continue
			}
			if more = len(found) == limit; more {
				break
			}
			found = append(found, objstore.Object{Key: k, Size: block.ByteCount(len(s.mu.objects[k]))})
		}
		return nil
	})
	return found, more, err
}

// ListDirs implements objstore.Lister.
func (s *Store) ListDirs(ctx context.Context, prefix string) (dirs []string, err error) {
	err = s.do(ctx, "list", objstore.Key(prefix), func() error {
		s.mu.counts.Lists++
		for keys := s.fromLocked(objstore.Key(prefix)); len(keys) > 0 && strings.HasPrefix(string(keys[0]), prefix); {
			name, _, below := strings.Cut(string(keys[0][len(prefix):]), "/")
			if !below || s.Unlisted != nil && s.Unlisted(keys[0]) {
				keys = keys[1:]
				continue
			}
			dirs = append(dirs, name)
			keys = s.fromLocked(objstore.Key(prefix + name + "0")) // "0" follows "/"
		}
		return nil
	})
	return dirs, err
}

func (s *Store) fromLocked(k objstore.Key) []objstore.Key {
	i, _ := slices.BinarySearch(s.mu.keys, k)
	return s.mu.keys[i:]
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, k objstore.Key) error {
	return s.do(ctx, "delete", k, func() error {
		s.mu.counts.Deletes++
		if i, ok := slices.BinarySearch(s.mu.keys, k); ok {
			s.mu.keys = slices.Delete(s.mu.keys, i, i+1)
		}
		delete(s.mu.objects, k)
		delete(s.mu.archived, k)
		return nil
	})
}

// Change replaces an object's content, to simulate damage. It bypasses the hooks.
func (s *Store) Change(k objstore.Key, change func([]byte) []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(k, change(slices.Clone(s.mu.objects[k])))
}

// SetArchived moves an object into or out of an archive class. An archived object is listed, but
// Get fails with objstore.ErrArchived.
func (s *Store) SetArchived(k objstore.Key, archived bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.archived[k] = archived
}
