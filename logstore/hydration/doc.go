// Package hydration tracks a segment that copies index leaves from its peers. An index leaf covers
// 512 adjacent blocks, and is copied with their data. A segment does so when no peer's log still
// has the records that it lacks (rules R21, R22). The package decides when the segment cannot be
// read, which leaves are complete, where its chain resumes, and what it may serve to other segments
// in the meantime.
//
// A segment's floor is its minimum read point, and the versions at or below it are settled. A run
// is a range of adjacent blocks within one leaf that are all data, all zeroes or all holes. A Mark
// is the content of a Begin or End record.
//
// State is a state machine over three kinds of log records. It applies them in log order, when they
// become durable and during a replay:
//
//	Begin   freezes the floor, from the time that the record is created
//	Copy    a run of a leaf as of a peer's floor, called its cut; it replaces
//	        the settled blocks of that run
//	End     resumes the chain at the lowest cut
//
// Each leaf has its own cut. All cuts are floors, and so committed (R13): a settled block is never
// annulled. Once every changed leaf has arrived, each block reflects all records up to the lowest
// cut, C, and some blocks reflect more, up to the highest cut, D. So the chain resumes at C
// immediately, but reads wait until it has reached D, where all blocks are as of one LSN again. The
// records between C and D are applied a second time, with the same result (rule R19). Until the
// End, the SCL does not move and reads are refused, because some blocks are newer than the SCL.
//
// The LSN up to which a leaf is known to have all versions may decrease. That happens when the leaf
// is copied again from a peer that has settled less, and when the chain, on its way from C to D,
// replaces newer blocks with older ones (logstore's index handles this case). If the LSN stayed
// high, the next hydration would skip the leaf.
//
// A Copy that was lost to damage must be detected. So a leaf is complete only if its runs arrived
// in order, and End records the number of Copies and their round. Each hydration that starts from
// the beginning is a round with a new number. A round skips what the previous one copied, so it may
// start only after that one has ended. If any of these checks fails, hydration restarts from
// scratch.
//
// The contents and locations of leaves are handled by logstore, the choice of donors and the
// decision that all leaves have arrived by segmentd/pull, and the chain by logstore/chain.
//
// Invariants: the floor does not move while Still is true. Whole is called for a leaf only when all
// its runs have arrived in order and no copy so far has been lost, and Mixed is called as soon as
// another run of it arrives. The chain jumps only to a cut at or above its floor.
//
// The caller must serialize access.
package hydration
