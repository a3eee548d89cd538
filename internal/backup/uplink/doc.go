// Package uplink defines what the uploader (package s3sync/upload) needs from its surroundings,
// and what it offers to the backup agent.
//
//	Volume ──committed records──▶ uploader ──packs──▶ store
//	                               ▲    │
//	                       Control │    │ Cluster: sessions, heads, time
//	                               │    ▼
//	                               agent ◀──▶ metadata service
//
// The types are here, and not in package upload, so that they do not become
// part of the module's public API.
package uplink
