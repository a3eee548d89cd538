package seeds

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func setFailed(t *testing.T, text string) {
	before := failedText
	t.Cleanup(func() { failedText = before })
	failedText = text
}

func TestFailedSeedsJoinEveryRun(t *testing.T) {
	setFailed(t, "# comment\n\nTestOther 8 a cause\n"+t.Name()+"  9  a cause\n")
	for explore, want := range map[string][]uint64{"": {9, 3, 4}, "70": {9, 70, 71}} {
		t.Setenv(variable, explore)
		if got := For(t, 3, 2); !slices.Equal(got, want) {
			t.Errorf("with %s=%s the seeds are %v, want %v", variable, explore, got, want)
		}
	}
}

func TestPropertiesFollowTheirSeeds(t *testing.T) {
	draws := func(explore string) (all []uint64) {
		t.Setenv(variable, explore)
		Check(t, func(t *rapid.T) { all = append(all, rapid.Uint64().Draw(t, "n")) })
		return all
	}
	fixed, explored := draws(""), draws("70")
	if slices.Equal(fixed, explored) {
		t.Error("another seed draws the same values")
	}
	setFailed(t, t.Name()+" 70 a cause")
	if !slices.Equal(draws(""), append(explored, fixed...)) {
		t.Error("a run does not repeat the values of the failed seed and of the fixed one")
	}
}
