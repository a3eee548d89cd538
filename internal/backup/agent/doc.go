// Package agent does a gateway's backup work.
//
// It owns the gateway's uploader and connects it to the backup records. It polls the metadata leader
// every few seconds: the poll carries heads one way, and the cluster's time and tasks the other. A task
// is work that the records show to be owed (K33), such as uploading a detached volume or checking a
// history. A command that opens a volume runs an agent that takes no tasks.
//
//	          poll, sessions                    Open, Origin
//	metadata ◀───────────────▶ agent ◀──────────────────────── volumes
//	                           │   └── uploader ──┐
//	                           └────── tasks ─────┴──▶ store
//
// It reaches volumes, stores, the metadata service, the clock and randomness only through its Config,
// so a test can replace all of them. No mutex is held across a request.
package agent
