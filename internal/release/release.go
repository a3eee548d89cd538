// Package release lists Sextant's earlier releases. This build's version is in the file VERSION.
package release

import (
	"regexp"
	"strings"
)

// Release is a released version, and the abbreviated commit that it was built from.
type Release struct{ Version, Commit string }

// Earlier returns the releases before this build, oldest first.
func Earlier() []Release {
	return []Release{
		{"v0.1.0", "e4c845d"},
		{"v0.2.0", "7f5571e6"},
		{"v0.3.0", "f459b8a1"},
	}
}

// Last returns the newest release before this build.
func Last() Release {
	all := Earlier()
	return all[len(all)-1]
}

// Commit returns the commit of a released version. It returns any other name unchanged.
func Commit(name string) string {
	for _, r := range Earlier() {
		if r.Version == name {
			return r.Commit
		}
	}
	return name
}

// pseudoVersion matches the version that Go gives to an unmodified commit without a tag.
var pseudoVersion = regexp.MustCompile(`^v0\.0\.0-[0-9]{14}-([0-9a-f]{12})$`)

// Number returns the version number of a release that calls itself by a pseudo-version, as v0.3.0
// does. It returns any other version unchanged.
func Number(reported string) string {
	if m := pseudoVersion.FindStringSubmatch(reported); m != nil {
		for _, r := range Earlier() {
			if strings.HasPrefix(m[1], r.Commit) {
				return r.Version
			}
		}
	}
	return reported
}
