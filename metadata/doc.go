// Package metadata defines the types of the metadata service, and its client. It covers nodes,
// volumes, protection groups, leases and members, and the calls on them, using the types of package
// block.
//
// It has a few pure rules, such as PlanTrust and who may access a volume. The others are in
// metadata/state, for what is committed through Raft, and in internal/metadata/leader, for what only
// the leader knows: liveness, leases and health. Nothing here is on the path of a read or a write.
//
// Invariants:
//   - The Client returns an error from the service with the same block.Kind.
//   - Every call is safe to retry, because the caller generates ids and quotes the epochs that it
//     has seen.
//   - A Client that knows its cluster ignores answers from any other cluster. It sends each member
//     the highest log position that it has seen (D7).
//
// Goroutines: gRPC's connections run goroutines until Client.Close. Others renew leases while
// renewals are pending.
//
// Callers: the gateway (package volume), the segment daemon, the admin commands, and
// metadata/raftnode on the server side.
package metadata
