package leader

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/metadata/state"
)

// backupReports holds the reports of gateways that cannot upload backups, or have uploads pending.
// Gateways repeat these reports, so a new leader soon has them, and the report of a dead gateway
// expires.
type backupReports struct {
	clock   clock.Clock
	mu      sync.Mutex
	reports map[metadata.GatewayID]backupReport
}

type backupReport struct {
	metadata.BackupTrouble
	at time.Time
}

const maxBackupReports = 1000

func newBackupReports(c clock.Clock) *backupReports {
	return &backupReports{clock: c, reports: map[metadata.GatewayID]backupReport{}}
}

func (b *backupReports) record(t metadata.BackupTrouble) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expireLocked()
	delete(b.reports, t.Gateway)
	if t.Why == "" && len(t.Volumes) == 0 {
		return nil
	}
	if len(b.reports) >= maxBackupReports {
		return block.Errorf(block.Invalid, "too many gateways report backup failures (limit %d)", maxBackupReports)
	}
	b.reports[t.Gateway] = backupReport{t, b.clock.Now()}
	return nil
}

func (b *backupReports) expireLocked() {
	now := b.clock.Now()
	maps.DeleteFunc(b.reports, func(_ metadata.GatewayID, t backupReport) bool { return now.Sub(t.at) >= metadata.BackupTroubleFor })
}

// list returns the reports that have not expired, sorted by gateway.
func (b *backupReports) list() (all []metadata.BackupTrouble) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expireLocked()
	for _, t := range b.reports {
		all = append(all, t.BackupTrouble)
	}
	slices.SortFunc(all, func(x, y metadata.BackupTrouble) int { return cmp.Compare(x.Gateway, y.Gateway) })
	return all
}

// BeginBackup commits that the backup has been started in dir, which must be the configured
// location. Only the first gateway to ask may create the cluster's directory there (K25). That
// gateway may ask again, because the reply can get lost. Error kinds: Exists (another gateway asked
// first); Invalid.
func (ld *Leader) BeginBackup(ctx context.Context, gateway, dir string) error {
	ld.beginBackupMu.Lock()
	defer ld.beginBackupMu.Unlock()
	// Never reword this event. A leader recognizes a retried request by comparing this text with the
	// stored event, and leaders of release 7f5571e6 write and compare the same text.
	begun := NewEvent(metadata.EventBackupBegun, metadata.SubjectBackup, "gateway %s has begun it in %s", gateway, dir)
	var texts setting.Texts
	var events []metadata.Event
	ld.fsm.View(func(st *state.State) { texts, events = st.Texts(), st.Events() })
	switch {
	case texts[setting.Backup.Name] != dir:
		return block.Errorf(block.Invalid, "the backup store is set to %q, not %q", texts[setting.Backup.Name], dir)
	case texts[setting.BackupBegun.Name] == dir:
		if previous := lastEvent(events, begun.GetSubject()); previous.What == begun.GetWhat() {
			return nil
		}
		return block.Errorf(block.Exists, "another gateway has already started the backup in %s", dir)
	}
	_, err := ld.raft.Propose(ctx, &pb.Command{Body: &pb.Command_SetSettings{SetSettings: &pb.SetSettings{
		Settings: []*pb.SettingValue{{Name: setting.BackupBegun.Name, Text: dir}},
		Events:   []*pb.Event{begun},
	}}})
	return err
}

// lastEvent returns the newest event about subject, or the zero Event if there is none.
func lastEvent(events []metadata.Event, subject string) metadata.Event {
	for _, e := range slices.Backward(events) {
		if e.Subject == subject {
			return e
		}
	}
	return metadata.Event{}
}

// ReportBackupTrouble records a gateway's report of whether it can upload backups.
func (ld *Leader) ReportBackupTrouble(t metadata.BackupTrouble) error {
	return ld.mem.backupReports.record(t)
}
