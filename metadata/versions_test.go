package metadata

import "testing"

func TestH37UpgradeCountsRunningDaemons(t *testing.T) {
	st := Status{
		Members:  []Member{{Condition: Condition{Version: "v2"}}, {Condition: Condition{Away: true}}},
		Nodes:    []Node{{Up: true, Version: "v2"}, {Version: "v1"}},
		Gateways: []Gateway{{ID: "g1", Version: "v2"}, {ID: "g2", Version: "v1", Down: true}, {ID: "not-heard-yet"}},
		Volumes:  []VolumeStatus{{Volume: Volume{Gateway: "repair-worker", Connected: &Connected{}}}},
	}
	if got := UpgradeText(&st); got != "" {
		t.Errorf("all running daemons have one version, but got %q", got)
	}
	st.Nodes[1].Up = true
	old := VolumeStatus{Volume: Volume{Gateway: "old", Connected: &Connected{Total: 1}}}
	st.Volumes = append(st.Volumes, old, old)
	if got, want := UpgradeText(&st), "Upgrade in progress: of 5 daemons, 3 run v2, 1 runs v1, 1 runs an older release."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestH37ReleasesAreShownByNumber(t *testing.T) {
	const released = "v0.0.0-20261228084454-f459b8a13a3b"
	if got := cleanVersion(released); got != "v0.3.0" {
		t.Errorf("%s is shown as %q", released, got)
	}
	for _, other := range []string{"", "v0.4.0", released + "+dirty", "v0.0.0-20261228084454-0123456789ab"} {
		if got := cleanVersion(other); got != other {
			t.Errorf("%q is shown as %q", other, got)
		}
	}
}
