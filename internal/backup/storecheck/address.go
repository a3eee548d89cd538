package storecheck

import (
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/s3sync/objstore"
)

// ParseAddress parses an address that the operator typed. Almost any text is a valid path, so a
// mistyped remote address would silently become a local directory. Text that looks like something
// else is therefore refused, unless that directory already exists. Error kind: Invalid.
func ParseAddress(typed string) (objstore.Address, error) {
	at, err := objstore.ParseAddress(typed)
	if err != nil || at.Folder == "" || isDir(at.Folder) {
		return at, err
	}
	if why := ambiguity(strings.TrimSuffix(strings.TrimSpace(typed), "?spare")); why != "" {
		return objstore.Address{}, block.Errorf(block.Invalid, "the store's address %s. If you mean a local directory with that name, create it first", why)
	}
	return at, nil
}

// ambiguity says why the address of a directory may be meant as something else.
func ambiguity(path string) string {
	_, rest, isURL := strings.Cut(path, "://")
	first, _, _ := strings.Cut(path, "/")
	server, _, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
	switch {
	case isURL && !filepath.IsAbs(rest) && !strings.HasPrefix(rest, "."):
		return "names a host: write file:///PATH with three slashes, or just the path"
	case !isURL && strings.Contains(first, ":"):
		return "looks like HOST:PATH or a URL: mount a remote directory and give its mount point, or write s3://BUCKET/PREFIX"
	case strings.HasPrefix(path, `\\`), strings.HasPrefix(path, "//") && !isDir("/"+server):
		return "looks like a network share: mount it and give its mount point"
	case strings.Contains(path, "?"):
		return "has options, which only s3://BUCKET/PREFIX takes"
	case strings.HasPrefix(path, "$"):
		return "begins with a variable that was not expanded: give the full path"
	case strings.ContainsFunc(path, unicode.IsControl), strings.ContainsAny(first, `"'`):
		return "contains quotes or control characters"
	}
	return ""
}

func isDir(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.IsDir()
}
