package leader_test

import (
	"errors"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
)

// begunCluster is a cluster in which the gateway "one" has started the backup in /srv/backup.
type begunCluster struct {
	t      *testing.T
	state  *state.State
	leader *standalone.Leader
}

func newBegunCluster(t *testing.T, level uint32) begunCluster {
	st, err := standalone.NewState(block.ClusterID{1}, level)
	testutil.Must(t, err)
	c := begunCluster{t, st, standalone.New(st, clock.Real(), func(*pb.Command) {})}
	c.set(&pb.SetSettings{Settings: []*pb.SettingValue{{Name: "backup", Text: "/srv/backup"}}})
	testutil.Must(t, c.begin("one"))
	return c
}

func (c begunCluster) set(s *pb.SetSettings) {
	testutil.Must(c.t, c.leader.Apply(&pb.Command{Body: &pb.Command_SetSettings{SetSettings: s}}).Err)
}

func (c begunCluster) begin(gateway string) error {
	_, err := c.leader.NoteBackup(c.t.Context(), &pb.NoteBackupRequest{Gateway: gateway, Begun: "/srv/backup"})
	return err
}

// wantOnly checks that a new leader accepts the retry of one gateway, and refuses the other.
func (c begunCluster) wantOnly(accepted, refused string) {
	c.t.Helper()
	c.leader.Elect()
	if err := c.begin(accepted); err != nil {
		c.t.Errorf("gateway %s: %v", accepted, err)
	}
	if err := c.begin(refused); !errors.Is(err, block.Exists) {
		c.t.Errorf("gateway %s: %v, want Exists", refused, err)
	}
}

func TestK25RetryDoesNotDependOnEvents(t *testing.T) {
	c := newBegunCluster(t, metadata.EventCodeLevel)
	c.set(&pb.SetSettings{Events: []*pb.Event{{Subject: metadata.SubjectBackup, What: "a later event"}}})
	c.wantOnly("one", "other")

	c.set(&pb.SetSettings{Settings: []*pb.SettingValue{{Name: "backup-begun", Standard: true}}})
	testutil.Must(t, c.begin("other"))
	c.wantOnly("other", "one")
}

// TestK25RetryAcrossAnUpgrade checks that an older cluster version stores exactly what released leaders
// store and compare, and that this still counts after the upgrade.
func TestK25RetryAcrossAnUpgrade(t *testing.T) {
	c := newBegunCluster(t, metadata.EventCodeLevel-1)
	events := c.state.Events()
	if texts := c.state.Texts(); len(texts) != 2 || len(events) != 1 || events[0].What != "gateway one has begun it in /srv/backup" {
		t.Errorf("stored %v and %v", texts, events)
	}
	c.wantOnly("one", "other")
	testutil.Must(t, c.leader.Apply(&pb.Command{Body: &pb.Command_SetLevel{SetLevel: &pb.SetLevel{Level: metadata.EventCodeLevel}}}).Err)
	c.wantOnly("one", "other")
}
