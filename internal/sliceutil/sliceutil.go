// Package sliceutil has functions on slices that several packages need and the
// standard library lacks.
//
// The functions never modify their arguments, and are safe for concurrent use.
package sliceutil

import "slices"

// Map applies f to each element. It returns nil for an empty slice.
func Map[A, B any](all []A, f func(A) B) []B {
	if len(all) == 0 {
		return nil
	}
	out := make([]B, len(all))
	for i, a := range all {
		out[i] = f(a)
	}
	return out
}

// Strings converts the elements to plain strings.
func Strings[S ~string](all []S) []string { return Map(all, func(s S) string { return string(s) }) }

// Find returns the first element that matches, or the zero value and false if none does.
func Find[T any](all []T, match func(T) bool) (found T, ok bool) {
	if i := slices.IndexFunc(all, match); i >= 0 {
		return all[i], true
	}
	return found, false
}

// Count returns the number of elements that match.
func Count[T any](all []T, match func(T) bool) (n int) {
	for _, x := range all {
		if match(x) {
			n++
		}
	}
	return n
}

// Filter returns a new slice with the elements that match, or nil if none does.
func Filter[T any](all []T, match func(T) bool) (kept []T) {
	for _, x := range all {
		if match(x) {
			kept = append(kept, x)
		}
	}
	return kept
}
