package mutant

import (
	"maps"
	"slices"
)

// Mutant names a rule that can be broken.
type Mutant string

// The log store's mutants.
const (
	NoSync           Mutant = "no-sync"            // a batch is acknowledged without fdatasync (R6)
	TwoFlushes       Mutant = "two-flushes"        // a batch is written while the one before it is not durable (T14)
	SumWithoutOffset Mutant = "sum-without-offset" // a frame counts wherever it lies
	AppendAfterTear  Mutant = "append-after-tear"  // the log goes on behind a torn batch in the same file (T17)
	BlindRelocation  Mutant = "blind-relocation"   // a RELOC takes effect though its block was written since
	StaleFrame       Mutant = "stale-frame"        // a frame of a file's former life counts

	VictimBeforeCheckpoint Mutant = "victim-before-checkpoint" // a cleaned file is freed though a replay reads it
	CheckpointInParts      Mutant = "checkpoint-in-parts"      // a checkpoint's position is not that of its contents
	RottenLeaf             Mutant = "rotten-leaf"              // a leaf of a checkpoint counts whatever its checksum
	RottenFooter           Mutant = "rotten-footer"            // a footer counts whatever its checksum
	StartNotSynced         Mutant = "start-not-synced"         // what a start finds counts as durable (T16)
)

// The protocol's mutants, hunted by the simulator.
const (
	SmallWriteQuorum Mutant = "small-write-quorum" // one copy less counts as a write quorum (R7)
	LowestSCL        Mutant = "lowest-scl"         // recovery takes the lowest SCL of a read quorum (T2)
	NoPromise        Mutant = "no-promise"         // a segment listens to the writer that spoke last (R2, T5)
	VolatilePromise  Mutant = "volatile-promise"   // a promise is forgotten in a crash (R2)
	AckBeforeSync    Mutant = "ack-before-sync"    // a segment acknowledges what is not on disk (R6, I9)
	AckArrived       Mutant = "ack-arrived"        // it acknowledges the highest record that arrived (R6, R7, T3)
	FenceOvertakes   Mutant = "fence-overtakes"    // a fence is answered before what was admitted before it is durable (T4)
	RejoinEmpty      Mutant = "rejoin-empty"       // a segment comes back empty under its old id (R28, T13)
	ServeEarly       Mutant = "serve-early"        // a gateway serves before EPOCH_OPEN is on a write quorum (T7)
	TearMisread      Mutant = "tear-misread"       // a lost part of the log is taken for a torn tail (T14)
	DamagedCounts    Mutant = "damaged-counts"     // a damaged member counts for data
	DamageForgotten  Mutant = "damage-forgotten"   // a damaged segment is well again before it has caught up
	HighestChild     Mutant = "highest-child"      // the chain goes on with the highest child, not to the highest end (R16)
	GiveToAnybody    Mutant = "give-to-anybody"    // records go to peers of other promises (R20)
	TakeAfterFence   Mutant = "take-after-fence"   // records are taken from peers after a fence (T4)
	NoReadLease      Mutant = "no-read-lease"      // a gateway reads without a lease (R14, T6)
	NoLeaseWait      Mutant = "no-lease-wait"      // a new gateway does not wait for the former one's lease (R14)
	NoDrift          Mutant = "no-drift"           // it waits as if clocks ran alike (R14)
	EmptyUnasked     Mutant = "empty-unasked"      // what is not placed is empty, without a lease (R14)
	NoEmptyWait      Mutant = "no-empty-wait"      // a writer that places a group does not wait for those that take it for empty (R14)
	NoDepartedWait   Mutant = "no-departed-wait"   // nor for those that read from segments that left (R14)
	CancelUnwaited   Mutant = "cancel-unwaited"    // nor if they leave while the group is opened (R14, R23)
	FloorOverReads   Mutant = "floor-over-reads"   // the floor passes reads that are under way (R13, I6)
	OldSetOnly       Mutant = "old-set-only"       // while segments change the old set alone acknowledges (R25)
	NewSetOnly       Mutant = "new-set-only"       // while segments change the new set alone acknowledges (R25, R29)
	FewFind          Mutant = "few-find"           // a smaller new set finds in a recovery what the old one has acknowledged (R29)
	ReturnedCounts   Mutant = "returned-counts"    // a segment that comes back counts for data before it has caught up (R29)
	UnhydratedCounts Mutant = "unhydrated-counts"  // a new segment counts for data before it has any (R25, T9)
	FinishEarly      Mutant = "finish-early"       // the new set stays alone before it has everything up to P* (R26, T11)
	InstallUnasked   Mutant = "install-unasked"    // P* is taken before the old set has installed the change (R26)
	OldMembers       Mutant = "old-members"        // a segment listens to writers with an older configuration (R2, R27)
	ChangeInRecovery Mutant = "change-in-recovery" // segments change while a volume is being opened (R23, T12)
	BornUnasked      Mutant = "born-unasked"       // a segment is made for any writer that asks (R24, R28, T8)
	AnnulledStays    Mutant = "annulled-stays"     // what was annulled stays visible (R16, R19)

	HydratedEarly  Mutant = "hydrated-early"   // a hydration ends while leaves are still to come (R21)
	HighestCut     Mutant = "highest-cut"      // it goes on from the highest cut, not the lowest (R21)
	FloorMovesOn   Mutant = "floor-moves-on"   // the floor rises between the making of a hydration's first record and its being durable (R22)
	LeafStaysWhole Mutant = "leaf-stays-whole" // a leaf that is copied over by an older one passes for what it was (R21)
	LeafStaysNew   Mutant = "leaf-stays-new"   // so does one that records make older again (R21)
	RoundUnmissed  Mutant = "round-unmissed"   // a hydration counts though one before it, whose leaves it left out, is lost (R21)
	RoundsAlike    Mutant = "rounds-alike"     // the copies of a hydration that was given up pass for those of the next (R21)
	CopiesUnmissed Mutant = "copies-unmissed"  // leaves count though a part of what was copied is lost (R22)
	LostPeerAgain  Mutant = "lost-peer-again"  // a peer that has failed is asked again (R20)
	RotServed      Mutant = "rot-served"       // damaged blocks are served (B3)
	MendBlindly    Mutant = "mend-blindly"     // a damaged block is mended with another version (S2)
	EditOfAcked    Mutant = "edit-of-acked"    // a sub-block write reads what is acknowledged, not what is issued (B1)
	EditUnlocked   Mutant = "edit-unlocked"    // others change its block meanwhile (B1)
)

// The mutants of what comes back from the past, hunted by the simulator.
const (
	OpenByThree   Mutant = "open-by-three"   // an opening decides when a read quorum has answered (D1)
	LengthUnread  Mutant = "length-unread"   // a folder with a shorter log than was seen passes for the newest (D2)
	OlderCounts   Mutant = "older-counts"    // the copies in an older folder count for data (D3)
	TwinTakesOver Mutant = "twin-takes-over" // a copy of a node's folder takes its place while the node runs (D4)
	EpochShared   Mutant = "epoch-shared"    // a gateway goes on though another one writes under its epoch (D10)
	// AnyConnection: a segment listens to a writer over a connection older than that of
	// its last JOIN (D11).
	AnyConnection Mutant = "any-connection"
	ForkUnread    Mutant = "fork-unread" // a folder passes that does not know the last start that was let in (D2)
	FewestLeft    Mutant = "fewest-left" // a group that goes on without lost copies opens with a quorum of the rest (R30)
)

// The metadata members' mutants, hunted by a model of their own.
const (
	VoteUnasked  Mutant = "vote-unasked"   // a member votes before anybody has told how far the log was (D8)
	FloorIgnored Mutant = "floor-ignored"  // and for logs that end before what was seen agreed (D8)
	FloorByIndex Mutant = "floor-by-index" // or that are as long, though of a lower term (D8)
	CutApplied   Mutant = "cut-applied"    // what was applied is cut from the log if a leader wants it (D9)
	// RepeatRefused: a member refuses what its leader repeats behind a snapshot (H33).
	RepeatRefused Mutant = "repeat-refused"
	TermUnheard   Mutant = "term-unheard" // a leader stays in its term though a member has a later one (H34)
)

// The mutants of what the metadata service does by itself.
const (
	ManyGivenUp     Mutant = "many-given-up"     // nodes are given up though many fell silent together (H6)
	OneWitness      Mutant = "one-witness"       // a node is given up though one of those asked reaches it (H7)
	MoveDegraded    Mutant = "move-degraded"     // copies are replaced though too few others are complete (H5)
	ReturnUnnoticed Mutant = "return-unnoticed"  // a copy is made anew though the old one is back and complete (H9)
	ZoneReached     Mutant = "zone-reached"      // groups go on without a zone though somebody reaches it (H28)
	KeeperTakesOver Mutant = "keeper-takes-over" // a keeper takes a volume that a gateway has (H1)
	RoomTwice       Mutant = "room-twice"        // copies move to a disk that has no room for them (H30)
	NeverEven       Mutant = "never-even"        // disks give copies to others that then have more (H14)
	CleanByGateway  Mutant = "clean-by-gateway"  // a gateway's opening keeps the mark of a clean goodbye, as a keeper's does
)

// Its mutants that are about members, and about volumes that nobody watches.
const (
	KeeperUnfenced   Mutant = "keeper-unfenced"     // a gateway that takes a volume from a keeper does not fence it (H2)
	HungLeaderHears  Mutant = "hung-leader-hears"   // a leader whose disk hangs goes on serving (H15)
	LevelIgnored     Mutant = "level-ignored"       // the agreed level rises though a member does not know the new one
	UsedByAll        Mutant = "used-by-all"         // a volume holds what all its copies have together (H21)
	GrowsBeyond      Mutant = "grows-beyond"        // a volume grows beyond its --max-size (H22)
	EndsEarly        Mutant = "ends-early"          // what runs out does so before its time (H23)
	TrashByWallClock Mutant = "trash-by-wall-clock" // deleted volumes go for good by the clock of the leader (H24)
	BurstUnspent     Mutant = "burst-unspent"       // a client may use more at once than was left of the last 30 s (H25)
	QuotaUnasked     Mutant = "quota-unasked"       // owners have more than their quotas allow (H26)
)

// Mutants of what a gateway owes its clients, and of who gets in.
const (
	DeadWrites  Mutant = "dead-writes"   // what is left of a dead connection is carried out (D12)
	FormerStays Mutant = "former-stays"  // a client that comes back keeps its former connection (A6)
	FoundByName Mutant = "found-by-name" // a client gets the open volume that had the name (D13)

	OutdatedReturns Mutant = "outdated-returns" // a client comes back though others have written meanwhile (A12)
	AccessStays     Mutant = "access-stays"     // a client goes on though it may not use the volume any more (C9)

	WorkerFencesWriter Mutant = "worker-fences-writer" // repair opens a volume whose gateway still serves clients (L13)
	UnopenedIgnored    Mutant = "unopened-ignored"     // an opening counts as a fence although some groups are not open (U3)
	UncleanTrusted     Mutant = "unclean-trusted"      // a volume that was closed uncleanly counts as fenced (U3)
	FailedUnawaited    Mutant = "failed-unawaited"     // a gateway confirms a revocation while failed writes can still commit (U5)
	RollRestored       Mutant = "roll-restored"        // a client that was removed from the roll can return (U6)

	AnyRoleIsClient   Mutant = "any-role-is-client"  // a viewer's or daemon's certificate opens volumes that have no list (L15)
	NameIsCertificate Mutant = "name-is-certificate" // a claimed name matches a client/ID entry (L15)

	PlainLetIn      Mutant = "plain-let-in"     // a client comes in without TLS where it is required (C1)
	PlainRemembered Mutant = "plain-remembered" // what came before TLS counts behind it (C2)
	RevokedLetIn    Mutant = "revoked-let-in"   // a client comes in with a certificate that was revoked (C3)

	RoleUnasked  Mutant = "role-unasked"  // the metadata service does what it is asked for, whatever the caller is (C7)
	MessageTaken Mutant = "message-taken" // a segment daemon takes any message, whatever the caller is (C7)
	NameUnproven Mutant = "name-unproven" // a daemon is whom it says, not whom its certificate names (C6)

	NonceAgain     Mutant = "nonce-again"     // the blocks of a record have one nonce (E2)
	TagIgnored     Mutant = "tag-ignored"     // a block counts though its tag does not fit (E3, E6)
	KeysSwapped    Mutant = "keys-swapped"    // a volume takes the keys of another one for its own (E7)
	HolderUnproven Mutant = "holder-unproven" // a renewal gives the keys to whoever has written himself into the record (E8)
	OldKeyGoes     Mutant = "old-key-goes"    // a data key goes though nobody has looked whether old data needs it (E8)
	MomentUnasked  Mutant = "moment-unasked"  // a data key goes though a moment of the backup needs it (E8)
)

// Mutants of volumes that take their data over from the backup.
const (
	OriginWins     Mutant = "origin-wins"     // what the origin has is shown though a copy has something newer (K15)
	HoleInOrigin   Mutant = "hole-in-origin"  // zeroes make a hole through which the origin shows (K16)
	FillOverwrites Mutant = "fill-overwrites" // what is brought over overwrites what clients have written (K17)
	OriginUnleased Mutant = "origin-unleased" // the origin answers for groups that another gateway may have placed (K18)
	BroughtEarly   Mutant = "brought-early"   // a volume passes for whole though a group could not be brought over (K19)
	CardsUnasked   Mutant = "cards-unasked"   // and before the cards of its segments say so (K22)
)

// The backup's mutants, which a model of a volume and its backup hunts.
const (
	BehindCounts      Mutant = "behind-counts"      // a moment counts though a group is behind (K4)
	PieceUnlinked     Mutant = "piece-unlinked"     // records are taken that do not follow what was taken before (K7)
	MomentUnconfirmed Mutant = "moment-unconfirmed" // a moment counts though another gateway may have had the volume (K2)
	MergeForgets      Mutant = "merge-forgets"      // a merge keeps the newest version of each block only (K10)
	ZeroDropped       Mutant = "zero-dropped"       // a merge drops zeroes under which older data lies (K10)
	MomentLate        Mutant = "moment-late"        // a moment has what was issued after it (K1)
	UncommittedSaved  Mutant = "uncommitted-saved"  // what may be annulled is saved (K3)
	DeposedCounts     Mutant = "deposed-counts"     // what a gateway has stored after it lost the volume counts (K9)
	DeletedUnasked    Mutant = "deleted-unasked"    // a gateway deletes though the volume may be another one's (K12)
	DeletedEarly      Mutant = "deleted-early"      // what a restore may be reading is deleted (K12)
)

// The mutants of the backup as a whole, hunted by its model test.
const (
	ForeignTokenIgnored     Mutant = "foreign-token-ignored"      // a cluster goes on although the store has another cluster's token (K30)
	FollowsUnknownWriter    Mutant = "follows-unknown-writer"     // a session follows packs of a writer that the cluster never admitted (K31)
	DigestUnchecked         Mutant = "digest-unchecked"           // a pack is chained to any pack with the right epoch and number (K31)
	WritersForgotten        Mutant = "writers-forgotten"          // the record keeps only the last session's writer (K31)
	LegacyOpenUnfenced      Mutant = "legacy-open-unfenced"       // an old gateway's opening does not fence the previous session (K31)
	ReferenceByNumber       Mutant = "reference-by-number"        // a reference matches any restore point with its number (K32)
	PinBeyondHead           Mutant = "pin-beyond-head"            // a restore point is pinned although a takeover can still cut it off (K32)
	LateFinalAccepted       Mutant = "late-final-accepted"        // a session marks a backup final after another gateway has opened the volume (K33)
	DetachedOwesNothing     Mutant = "detached-owes-nothing"      // the last writes of a detached volume are never uploaded (K33)
	OriginMovesUnverified   Mutant = "origin-moves-unverified"    // an origin moves to a store that may lack its restore point (K33)
	RenameUnpublished       Mutant = "rename-unpublished"         // a rename does not reach the store (K34)
	GatewayClock            Mutant = "gateway-clock"              // restore points are labelled with the gateway's own clock (K35)
	AgeFromStart            Mutant = "age-from-start"             // a state's age counts from when it began, not from when it ended (K36)
	AgeByWallClock          Mutant = "age-by-wall-clock"          // the date that decides expiry follows a clock that jumps ahead (K36)
	DeleteBeforeCommit      Mutant = "delete-before-commit"       // a backup's objects are deleted before the deletion is committed (K37)
	UnpinWhileLazy          Mutant = "unpin-while-lazy"           // a clone's pin is released while the clone or its backup needs the origin (K37)
	ExpireBeforePinsRebuilt Mutant = "expire-before-pins-rebuilt" // restore points expire before an adopted backup's pins are known (K37)
	DamageUnreported        Mutant = "damage-unreported"          // the periodic check does not report a missing object (K38)
	First404Believed        Mutant = "first-404-believed"         // an object counts as lost after one request did not find it (K38)
	ResetSkipsUnplaced      Mutant = "reset-skips-unplaced"       // a reset does not zero groups that only the history has (K39)
	FillerPasses            Mutant = "filler-passes"              // the filler for a damaged block passes its checksum (K39)
	OneFaultStopsAll        Mutant = "one-fault-stops-all"        // one unreadable backup fails the restore of every volume (K40)
)

// The mutants of flow control and progress deadlines.
const (
	CloseOnQueue    Mutant = "close-on-queue"    // a full link is closed instead of holding senders back (L1)
	OneVolumeFirst  Mutant = "one-volume-first"  // a full link serves one volume until it has nothing left (L1)
	HoldCountsQueue Mutant = "hold-counts-queue" // the hold time runs while a write waits for bandwidth (L2)
	NoAllowance     Mutant = "no-allowance"      // a connection gets no memory while others hold the pool (L3)
	NoDeadline      Mutant = "no-deadline"       // a silent connection stays open until TCP gives up (L4)
	SocketIsHealth  Mutant = "socket-is-health"  // a copy counts as complete while its connection is open (L5)
)

// The mutants of block repair and of giving up copies.
const (
	SumNamesVersion Mutant = "sum-names-version" // any version with the right checksum repairs a block (L8)
	SpanOffChain    Mutant = "span-off-chain"    // a peer takes every LSN up to its SCL to be on its chain (L8)
	TrustSkipsOut   Mutant = "trust-skips-out"   // copies that are left out are ignored when others are given up (L12)
)

// Mutants of the path to the metadata leader.
const (
	NoRelay Mutant = "no-relay" // members do not relay connections to the leader (L14)
)

// Mutants of the metadata leader's automatic actions and of its advice.
const (
	PlaceUnreached       Mutant = "place-unreached"        // heartbeats alone make a node usable (L6)
	RestoreWaits         Mutant = "restore-waits"          // a zone is taken back only after five minutes (L10)
	AdviceUnchecked      Mutant = "advice-unchecked"       // status advises commands that would be refused (L9)
	ChangeNeverCancelled Mutant = "change-never-cancelled" // a change without progress keeps its target (L9)
	PurgeUnneeded        Mutant = "purge-unneeded"         // any disk that takes no new groups purges deleted volumes (L9)
)

// OfLogStore lists the mutants that the log store's crash tests hunt.
func OfLogStore() []Mutant {
	return []Mutant{
		NoSync, TwoFlushes, SumWithoutOffset, AppendAfterTear, BlindRelocation, StaleFrame,
		VictimBeforeCheckpoint, CheckpointInParts, RottenLeaf, RottenFooter, StartNotSynced,
	}
}

// OfProtocol lists the mutants that the simulator hunts.
func OfProtocol() []Mutant {
	return []Mutant{
		SmallWriteQuorum, LowestSCL, NoPromise, AckBeforeSync, AckArrived, FenceOvertakes,
		RejoinEmpty, ServeEarly, TearMisread, DamagedCounts, DamageForgotten, AnnulledStays,
		NoReadLease, NoLeaseWait, NoDrift, EmptyUnasked, NoEmptyWait, NoDepartedWait, FloorOverReads,
		OldSetOnly, NewSetOnly, ReturnedCounts, FinishEarly,
		HydratedEarly, HighestCut, CopiesUnmissed, LostPeerAgain, RotServed,
		EditOfAcked, EditUnlocked,
	}
}

// OfPast lists those of what comes back from the past, which worlds of their own hunt
// before the others do.
func OfPast() []Mutant {
	return []Mutant{OpenByThree, LengthUnread, OlderCounts, TwinTakesOver, EpochShared, AnyConnection, FewestLeft}
}

// coveredBy has the mutants of rules that a second one covers, so that no world is harmed
// when one of the two is broken, or hardly one in ten thousand. The tests of the rule
// itself hunt them. The text says what would have to go wrong besides.
var coveredBy = map[Mutant]string{
	VolatilePromise:  "four segments have promised the epoch in which a group was opened (D1): two of them have to forget it while a former gateway, cut off from the metadata service, still lives",
	GiveToAnybody:    "what a peer gives is linked by LSN, and counts only when it is acknowledged under the present epoch",
	TakeAfterFence:   "what a peer gives is linked by LSN, and counts only when it is acknowledged under the present epoch",
	UnhydratedCounts: "the fence needs three of the old set; a damaged one among them would be needed, too",
	HighestChild:     "the next opening has the highest number, and goes on from the highest end: a copy would have to be asked in between (none of 6,000 worlds)",
	FewFind:          "the fence needs two of the four: a damaged one of the zone, and two of the four that lag, would be needed, too",
	InstallUnasked:   "P* is never below what its writer has committed, and there is one writer an epoch",
	OldMembers:       "P* is never below what its writer has committed, and there is one writer an epoch",
	ChangeInRecovery: "a change is finished by its writer alone, with proof",
	BornUnasked:      "a writer that was fenced never learns of new segments (R3)",
	CancelUnwaited:   "a former gateway has to be cut off with the one that leaves, and all the others to be fenced in the 2.2 s that it can still read",
	MendBlindly:      "peers and gateways give what was asked for",
	FloorMovesOn:     "a floor has to move in the milliseconds before that record is durable, and the segment to be replayed from before it: one world in some 20,000",
	LeafStaysWhole:   "a peer has to die between the last byte of a leaf and its being known to be on disk, the next one to have settled less, and records to be gone: one world in some 8,000",
	LeafStaysNew:     "records have to be gone in the middle of the way from the lowest cut to the highest",
	RoundsAlike:      "two hydrations of one segment have to have as many copies, and damage to take the end of one, and all but the end of the other: one world in some 100,000",
	RoundUnmissed:    "two hydrations in a row, the second of what the first had left old, and damage to the first alone: one world in some 200,000",
	ForkUnread:       "in these worlds a copy that was in use since is also shorter",
}

// Covered lists them.
func Covered() []Mutant { return slices.Sorted(maps.Keys(coveredBy)) }

// OfMembers lists the mutants of the metadata members.
func OfMembers() []Mutant {
	return []Mutant{VoteUnasked, FloorIgnored, FloorByIndex, CutApplied, RepeatRefused, TermUnheard}
}

// OfGateway lists the mutants of rules between a gateway and its clients, and of who gets in, which the
// tests of the rules hunt.
func OfGateway() []Mutant {
	return []Mutant{DeadWrites, FormerStays, FoundByName, OutdatedReturns, AccessStays, PlainLetIn, PlainRemembered, RevokedLetIn, RoleUnasked, MessageTaken, NameUnproven, NonceAgain, TagIgnored, KeysSwapped, HolderUnproven, OldKeyGoes, MomentUnasked}
}

// OfRepair lists the mutants of what the metadata service does by itself, which the tests of
// the rules hunt.
func OfRepair() []Mutant {
	return []Mutant{
		ManyGivenUp, OneWitness, MoveDegraded, ReturnUnnoticed, ZoneReached, RoomTwice, NeverEven, KeeperTakesOver, CleanByGateway,
		KeeperUnfenced, HungLeaderHears, LevelIgnored, UsedByAll, GrowsBeyond, EndsEarly, TrashByWallClock, BurstUnspent, QuotaUnasked,
	}
}

// OfOrigin lists the mutants of volumes that take their data over.
func OfOrigin() []Mutant {
	return []Mutant{OriginWins, HoleInOrigin, FillOverwrites, OriginUnleased, BroughtEarly, CardsUnasked}
}

// OfBackup lists the mutants of the backup.
func OfBackup() []Mutant {
	return []Mutant{
		BehindCounts, PieceUnlinked, MomentUnconfirmed, MergeForgets, ZeroDropped,
		MomentLate, UncommittedSaved, DeposedCounts, DeletedUnasked, DeletedEarly,
	}
}

// OfBackupModel lists the mutants that the backup's model test hunts.
func OfBackupModel() []Mutant {
	return []Mutant{
		ForeignTokenIgnored, FollowsUnknownWriter, DigestUnchecked, WritersForgotten, LegacyOpenUnfenced,
		ReferenceByNumber, PinBeyondHead, LateFinalAccepted, DetachedOwesNothing, OriginMovesUnverified,
		RenameUnpublished, GatewayClock, AgeFromStart, AgeByWallClock, DeleteBeforeCommit,
		UnpinWhileLazy, ExpireBeforePinsRebuilt, DamageUnreported, First404Believed, ResetSkipsUnplaced,
		FillerPasses, OneFaultStopsAll,
	}
}

// OfAvailability lists the mutants of the L and U rules.
func OfAvailability() []Mutant {
	return []Mutant{
		NoRelay,
		SumNamesVersion, SpanOffChain, TrustSkipsOut,
		CloseOnQueue, OneVolumeFirst, HoldCountsQueue, NoAllowance, NoDeadline, SocketIsHealth,
		WorkerFencesWriter, UnopenedIgnored, UncleanTrusted, FailedUnawaited, RollRestored,
		AnyRoleIsClient, NameIsCertificate,
		PlaceUnreached, RestoreWaits, AdviceUnchecked, ChangeNeverCancelled, PurgeUnneeded,
	}
}

// All lists the mutants.
func All() []Mutant {
	return slices.Concat(OfLogStore(), OfProtocol(), OfPast(), Covered(), OfMembers(), OfGateway(), OfRepair(), OfOrigin(), OfBackup(), OfBackupModel(), OfAvailability())
}
