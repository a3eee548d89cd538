//go:build soak

package backup

import (
	"testing"
	"time"

	"github.com/sextantdisk/sextant/s3sync/pack"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// TestK41RealServers writes to each server until the gateway compacts by itself, after 256 packs,
// and drops the restore points that are older than a minute.
func TestK41RealServers(t *testing.T) {
	for program, start := range map[string]func(*testing.T, string) string{"minio": startMinIO, "weed": startSeaweedFS, "garage": startGarage} {
		t.Run(program, func(t *testing.T) {
			t.Parallel()
			s := newRealStage(t, start(t, findProgram(t, program)))
			s.run("cluster", "set", "keep-seconds=1m", "keep-days=0s", "keep-weeks=0s")
			s.writeSnapshots(0, 3)
			places, err := view.Volumes(t.Context(), s.kept())
			must(t, err)
			for end := time.Now().Add(30 * time.Minute); len(s.objects(places[0], pack.Manifests)) == 0; <-time.After(500 * time.Millisecond) {
				if s.some(s.w, 1); time.Now().After(end) {
					t.Fatal("the gateway did not compact in 30 minutes")
				}
			}
			s.writeSnapshots(3, 3)
			points, packs := len(s.history().Moments()), len(s.objects(places[0], pack.Log))
			if t.Logf("%d packs, %d restore points", packs, points); points >= packs {
				t.Error("no restore point expired")
			}
			s.judgePoints(6)
			s.compactAndExpire()
			s.listManyPages()
		})
	}
}
