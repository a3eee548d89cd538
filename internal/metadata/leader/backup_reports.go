package leader

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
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

// beginRequestSetting is a text setting that no command shows or sets. It identifies the request that
// set backup-begun, and is stored from metadata.EventCodeLevel on.
const beginRequestSetting = "backup-begun-request"

// BeginBackup commits that the backup has been started in dir, which must be the configured
// location. Only the first gateway to ask may create the cluster's directory there (K25). That
// gateway may ask again, because the reply can get lost. Error kinds: Exists (another gateway asked
// first); Invalid.
func (ld *Leader) BeginBackup(ctx context.Context, gateway, dir string) error {
	ld.beginBackupMu.Lock()
	defer ld.beginBackupMu.Unlock()
	request := fmt.Sprintf("%x", sha256.Sum256([]byte(gateway+"\x00"+dir)))
	legacy := NewEvent(metadata.EventBackupBegun, metadata.SubjectBackup, metadata.LegacyBackupBegun, gateway, dir)
	var texts setting.Texts
	var events []metadata.Event
	var level uint32
	ld.fsm.View(func(st *state.State) { texts, events, level = st.Texts(), st.Events(), st.Level() })
	switch {
	case texts[setting.Backup.Name] != dir:
		return block.Errorf(block.Invalid, "the backup store is set to %q, not %q", texts[setting.Backup.Name], dir)
	case texts[setting.BackupBegun.Name] != dir: // this is the first request
	case texts[beginRequestSetting] == request, metadata.IsLastLegacyEvent(events, metadata.EventFromPB(legacy)):
		return nil
	default:
		return block.Errorf(block.Exists, "another gateway has already started the backup in %s", dir)
	}
	set := &pb.SetSettings{Settings: []*pb.SettingValue{{Name: setting.BackupBegun.Name, Text: dir}}, Events: []*pb.Event{legacy}}
	if level >= metadata.EventCodeLevel { // below it, an older leader could set backup-begun and leave the request stale
		set.Settings = append(set.Settings, &pb.SettingValue{Name: beginRequestSetting, Text: request})
		set.Events[0] = NewEvent(metadata.EventBackupBegun, metadata.SubjectBackup, "gateway %s started the backup in %s", gateway, dir)
	}
	_, err := ld.raft.Propose(ctx, &pb.Command{Body: &pb.Command_SetSettings{SetSettings: set}})
	return err
}

// ReportBackupTrouble records a gateway's report of whether it can upload backups.
func (ld *Leader) ReportBackupTrouble(t metadata.BackupTrouble) error {
	return ld.mem.backupReports.record(t)
}
