package metadata

import (
	"maps"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
)

func TestLatencyClasses(t *testing.T) {
	for took, want := range map[time.Duration]int{
		-time.Second: 0, 0: 0, 1: 0, 25 * time.Microsecond: 0, 25*time.Microsecond + 1: 1, 50 * time.Microsecond: 1,
		50*time.Microsecond + 1: 2, time.Millisecond: 6, LatencyBound(LatencyClasses - 2): LatencyClasses - 2,
		LatencyBound(LatencyClasses-2) + 1: LatencyClasses - 1, time.Hour: LatencyClasses - 1,
	} {
		if got := LatencyClass(took); got != want {
			t.Errorf("%v is in class %d, want %d", took, got, want)
		}
		if want < LatencyClasses-1 && (took > LatencyBound(want) || want > 0 && took <= LatencyBound(want-1)) {
			t.Errorf("%v is not within the bounds of class %d", took, want)
		}
	}
}

// Traffic is sent among the other counters of a renewal and of a status, and all of them must fit.
func TestTrafficTravelsAmongCounters(t *testing.T) {
	full := Traffic{Reads: Requests{Bytes: 1, Time: 2}, Writes: Requests{Bytes: 3, Time: 4}}
	for class := range LatencyClasses {
		full.Reads.Took[class], full.Writes.Took[class] = uint64(10+class), uint64(50+class)
	}
	others := map[string]uint64{CounterBackupLate: 5, CounterCertificate: 7}
	for name, tr := range map[string]*Traffic{"all there is": &full, "nothing yet": {}, "not told": nil} {
		sent := LeaseReportToPB(LeaseReport{Volume: block.VolumeID{1}, Counters: others, Traffic: tr})
		if n := len(sent.GetCounters()); n > MaxCounters-12 {
			t.Errorf("%s: %d counters leave no room for others", name, n)
		}
		r, err := LeaseReportFromPB(sent)
		if err != nil {
			t.Fatal(err)
		}
		shown, err := decode((*decoder).volumeStatus, volumeStatusToPB(VolumeStatus{Volume: statusVolume, Counters: r.Counters, Traffic: r.Traffic}))
		if err != nil {
			t.Fatal(err)
		}
		if !maps.Equal(shown.Counters, others) {
			t.Errorf("%s: the other counters are %v", name, shown.Counters)
		}
		if (shown.Traffic == nil) != (tr == nil) || tr != nil && *shown.Traffic != *tr {
			t.Errorf("%s: came as %+v", name, shown.Traffic)
		}
	}
	if len(others) != 2 {
		t.Errorf("the gateway's own counters have become %v", others)
	}
}

var statusVolume = Volume{ID: block.VolumeID{1}, Name: "v", Geometry: block.Geometry{Size: block.GiB, PGSize: block.GiB}}
