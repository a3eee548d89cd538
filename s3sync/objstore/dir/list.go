package dir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/internal/dircache"
)

// List implements objstore.Store. It reads only the directories that the page's keys lie in, and
// within one objstore.All it reads each of them once.
func (s *Store) List(ctx context.Context, prefix string, after objstore.Key) ([]objstore.Object, bool, error) {
	return s.ListUpTo(ctx, prefix, after, objstore.MaxListed)
}

// ListUpTo implements objstore.Lister.
func (s *Store) ListUpTo(ctx context.Context, prefix string, after objstore.Key, limit int) ([]objstore.Object, bool, error) {
	l := listing{s: s, cache: dircache.From(ctx), prefix: prefix, after: string(after), limit: limit}
	err := s.mounted(prefix, func() error { return l.walk(ctx, prefix[:strings.LastIndexByte(prefix, '/')+1]) })
	if err != nil && !errors.Is(err, errFull) {
		clear(l.cache) // the names may have come from an empty mount point
		return nil, false, err
	}
	return l.found, err != nil, nil
}

// ListDirs implements objstore.Lister. It omits directories without objects, which Delete leaves
// behind. It includes unreadable directories, so that only a caller that reads one gets its error.
func (s *Store) ListDirs(ctx context.Context, prefix string) (dirs []string, err error) {
	err = s.mounted(prefix, func() error {
		names, err := s.readDir(prefix, prefix)
		for _, name := range names {
			if !strings.HasSuffix(name, "/") {
				continue
			}
			if l := (listing{s: s, cache: dircache.Cache{}, prefix: name}); l.walk(ctx, name) != nil {
				dirs = append(dirs, name[len(prefix):len(name)-1])
			}
		}
		if err == nil && ctx.Err() != nil {
			return block.Wrap(block.Unavailable, ctx.Err(), "listing %s", s.root)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return dirs, nil
}

// mounted calls list, and fails if the store's file system is unmounted before or after the call.
// An empty mount point must not be mistaken for an empty store (K25).
func (s *Store) mounted(prefix string, list func() error) error {
	if err := s.checkPresent(topDir(objstore.Key(prefix))); err != nil {
		return err
	}
	err := list()
	if gone := s.checkPresent(topDir(objstore.Key(prefix))); gone != nil {
		return gone
	}
	return err
}

type listing struct {
	s             *Store
	cache         dircache.Cache
	prefix, after string
	limit         int
	found         []objstore.Object
}

var errFull = errors.New("the page is full")

// walk adds the objects below dir to the page. dir is "" or ends with a slash.
func (l *listing) walk(ctx context.Context, dir string) (err error) {
	if err := ctx.Err(); err != nil {
		return block.Wrap(block.Unavailable, err, "listing %s", l.s.root)
	}
	read := dircache.Key{Dir: l.s.path(objstore.Key(dir)), Prefix: l.prefix}
	names, ok := l.cache[read]
	if !ok {
		if names, err = l.s.readDir(dir, l.prefix); err != nil {
			return err
		}
		l.cache[read] = names
	}
	first := sort.Search(len(names), func(i int) bool { return names[i] > l.after })
	if first > 0 && strings.HasSuffix(names[first-1], "/") && strings.HasPrefix(l.after, names[first-1]) {
		first-- // the previous page ended inside this directory
	}
	for _, name := range names[first:] {
		if strings.HasSuffix(name, "/") {
			err = l.walk(ctx, name)
		} else {
			err = l.add(objstore.Key(name))
		}
		if err != nil {
			return err
		}
	}
	delete(l.cache, read)
	return nil
}

func (l *listing) add(k objstore.Key) error {
	if len(l.found) == l.limit {
		return errFull
	}
	st, err := os.Stat(l.s.path(k))
	if errors.Is(err, fs.ErrNotExist) || err == nil && !st.Mode().IsRegular() {
		return nil
	}
	if err != nil {
		return failure(err, "listing %s", l.s.root)
	}
	l.found = append(l.found, objstore.Object{Key: k, Size: block.ByteCount(max(st.Size(), 0))})
	return nil
}

// readDir returns the sorted keys of a directory's entries that begin with prefix. Subdirectories
// end with a slash, so "a-b" sorts before "a/". Names that cannot be keys are left out, such as
// lost+found and @eaDir.
func (s *Store) readDir(dir, prefix string) ([]string, error) {
	if dir != "" && objstore.Key(dir[:len(dir)-1]).Check() != nil {
		return nil, nil
	}
	path := s.path(objstore.Key(dir))
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) && isDir(s.root) {
		return nil, nil
	}
	if err != nil {
		return nil, failure(err, "listing %s", s.root)
	}
	defer f.Close()
	entries, err := f.ReadDir(-1)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, failure(err, "listing %s", s.root)
	}
	var names []string
	for _, e := range entries {
		name, mode := dir+e.Name(), e.Type()
		if !strings.HasPrefix(name, prefix) || e.Name()[0] == '.' || objstore.Key(e.Name()).Check() != nil {
			continue
		}
		if mode&fs.ModeSymlink != 0 {
			if mode, err = linkedType(path, e.Name()); err != nil {
				// The link's target may be a file or a directory, so list both. walk reports the error.
				names = append(names, name, name+"/")
				continue
			}
		}
		if mode.IsDir() {
			names = append(names, name+"/")
		} else if mode.IsRegular() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

func isDir(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.IsDir()
}

// linkedType returns the type of a symbolic link's target, because Get follows links too. A link
// that dangles or leads back to a directory above it is irregular.
func linkedType(dir, name string) (fs.FileMode, error) {
	target, err := os.Stat(filepath.Join(dir, name))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return fs.ModeIrregular, nil
	}
	if err != nil {
		return 0, err
	}
	for above := dir; target.IsDir(); above = filepath.Dir(above) {
		if st, err := os.Stat(above); err == nil && os.SameFile(st, target) {
			return fs.ModeIrregular, nil
		}
		if above == filepath.Dir(above) {
			break
		}
	}
	return target.Mode().Type(), nil
}
