// Package journal decides which of a volume's changes go into each restore point and each pack of
// its backup. It is a pure state machine. Package upload does the I/O: it supplies the records that the
// gateway has committed, and stores the packs.
//
// Each group has a position: the last of its records that the packs contain. The following records
// are taken from the gateway's memory, as long as that reaches back to the position. Otherwise the
// group is behind, and the records come from a segment's log. If the log does not reach back
// either, all data that has changed since the position is read again.
//
// A restore point (pack.Moment) is a state of the whole volume (K1). It is complete if no group is
// behind or unopened (K4), and the metadata service has confirmed the gateway's epoch since the
// point was taken (K2).
package journal
