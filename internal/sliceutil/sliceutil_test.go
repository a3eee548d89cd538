package sliceutil

import (
	"slices"
	"strconv"
	"testing"
)

func TestMapKeepsOrder(t *testing.T) {
	if got := Map([]int{2, 1}, strconv.Itoa); !slices.Equal(got, []string{"2", "1"}) {
		t.Errorf("Map = %q", got)
	}
	if got := Strings([]string{}); got != nil {
		t.Errorf("Strings of an empty slice = %#v, want nil", got)
	}
}

func TestFindCountAndFilter(t *testing.T) {
	even := func(n int) bool { return n%2 == 0 }
	for _, c := range []struct {
		all, want []int
		first     int
	}{{}, {all: []int{1, 3}}, {all: []int{1, 4, 3, 2}, want: []int{4, 2}, first: 4}} {
		all := slices.Clone(c.all)
		if got, ok := Find(all, even); got != c.first || ok != (c.want != nil) {
			t.Errorf("Find(%v) = %d, %v", c.all, got, ok)
		}
		if got := Count(all, even); got != len(c.want) {
			t.Errorf("Count(%v) = %d", c.all, got)
		}
		if got := Filter(all, even); !slices.Equal(got, c.want) || !slices.Equal(all, c.all) {
			t.Errorf("Filter(%v) = %v, and left %v", c.all, got, all)
		}
	}
}
