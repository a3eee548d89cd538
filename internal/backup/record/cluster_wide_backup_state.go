package record

import (
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
)

// Level is the first cluster version at which the metadata service keeps backup records.
const Level = 7

// Generation is a counter that rises whenever the cluster's knowledge of the store may have become
// false: when backup= is changed or backup-begun is reset, when the cluster claims the store, and
// when the confirmed ownership token is lost. Reports from an earlier generation are refused (K33).
type Generation uint64

// TokenNumber orders tokens.
type TokenNumber uint64

// Token is an empty object's name, by which a cluster shows that it owns a store (K30).
type Token struct {
	Number TokenNumber
	Random [16]byte
}

// Ownership says whether the cluster may use its store (K30).
type Ownership uint8

// The states of ownership. Their numbers are stored.
const (
	// Owned means that no other cluster is known to use the store.
	Owned Ownership = 0
	// Conflict means that another cluster uses the store. It stops deletions, compaction and new
	// sessions until this cluster claims the store. Running sessions continue.
	Conflict Ownership = 1
	// Recovered follows --accept-older. Nothing is written until an operator sets backup=.
	Recovered Ownership = 2
	// Claiming follows Recovered, and lasts until a gateway has claimed the store.
	Claiming Ownership = 3
)

// Retention says how long restore points are kept: all of them, the last of each day, and the last
// of each week.
type Retention struct{ All, Days, Weeks time.Duration }

// SpareKeep is the longest that a spare store (see Cluster.Spare) keeps restore points. It keeps no
// daily or weekly ones.
const SpareKeep = time.Hour

// Longest returns the longest of the three.
func (r Retention) Longest() time.Duration { return max(r.All, r.Days, r.Weeks) }

// Cluster is the state of the cluster's backup as a whole.
type Cluster struct {
	// Active is false below Level. No other field is then set.
	Active     bool
	ID         block.ClusterID
	Address    string // the setting backup; empty if there is no backup
	Spare      bool   // the store takes only spare disk space, and has no tokens
	Generation Generation
	Keep       Retention
	// Now is the median of the metadata members' wall clocks (K35).
	Now time.Time
	// Date is the time, committed through Raft, against which retention is measured (K36). It is
	// never after Now.
	Date      time.Time
	Ownership Ownership
	// Confirmed is the last token that was seen in this store in this generation, or zero.
	Confirmed Token
	// Fresh means that ownership of the store was confirmed recently enough for sessions and
	// deletions to begin without writing another token.
	Fresh bool
	// Adopted means that, in this generation, the store's volumes were listed and every record was
	// checked against the store. Nothing expires before that.
	Adopted bool
	// Revision numbers the last change, including the advance of a head. Published is the revision
	// of the last catalog that was written to the store.
	Revision, Published Revision
}

// Day returns the length of the backup's one-day delays, which are shorter for a spare store.
func (c *Cluster) Day() time.Duration {
	if c.Spare {
		return 10 * time.Minute
	}
	return 24 * time.Hour
}

// Publication is the cluster metadata that must be written to the store, as of one Raft index
// (K34).
type Publication struct {
	Cluster Cluster
	Index   metadata.LogIndex
	// Settings are those that an operator has set, in the form that "cluster set" takes.
	Settings []metadata.SettingText
	// Entries are the live and trashed volumes, by id. It is empty if More is set.
	Entries []Entry
	// Changed are the volumes whose records are not published.
	Changed []Changed
	// More means that Changed is incomplete. Publish it, and ask again before writing a catalog.
	More bool
}

// Entry is a volume in the catalog.
type Entry struct {
	Volume   block.VolumeID
	Name     string
	State    State
	Revision Revision
	Head     Head
	Excluded bool // by --backup off; its record is not published
	Empty    bool // it has no groups, and reads nothing from an origin
}

// Changed is a volume to be published.
type Changed struct {
	Record Record
	// Volume has the settings and the wrapped keys. Its PGs is 1 if the volume has any group. For a
	// purged volume it is the last description. If that description is already published, and only
	// the snapshots or Deletion have changed, Volume has only the ID and name.
	Volume metadata.Volume
}

// VolumeRevision is a revision of one volume's record.
type VolumeRevision struct {
	Volume   block.VolumeID
	Revision Revision
}
