package model

import "time"

// lateRequests are cases in which a command's request times out, succeeds when it is repeated, and
// then arrives once more after the command has exited.
var lateRequests = []directed{
	{"rollback-requests-arrive-late", rollbackRequestsArriveLate},
	{"deletion-arrives-late", deletionArrivesLate},
	{"pin-arrives-late", pinArrivesLate},
	{"unpin-arrives-late", unpinArrivesLate},
}

// lateBy is longer than the steps that a case takes before a late request arrives.
const lateBy = time.Minute

// arriveLate delays the first attempt of each call that matches.
func (w *world) arriveLate(match func(*request) bool) {
	tried := map[*request]bool{}
	w.interfere = func(r *request, f *fate) {
		if match(r) && !tried[r] {
			tried[r], f.late = true, lateBy
		}
	}
}

// Late requests of a rollback undo neither its own renaming nor the operator's later changes.
func rollbackRequestsArriveLate(w *world) {
	db := w.begin(oneDay)
	at := w.now()
	w.limit(db, 100)
	w.save(db, 1, 2)
	w.pass(3 * day) // the point can no longer be pinned, so the data is copied under a temporary name
	w.arriveLate(func(r *request) bool { return r.verb == "RenameVolume" || r.verb == "SetVolume" })
	back := w.succeed(w.rollback(db, db.at(at+day))).created
	w.limit(back, 200)
	w.rename(back, "renamed")
	w.run(2 * lateBy)
	w.recover()
	w.auditDisaster()
}

// A late request to delete a backup does not delete the next one (K37).
func deletionArrivesLate(w *world) {
	db := w.begin(standard)
	w.arriveLate(func(r *request) bool { return r.is("Administer", "begin_delete") })
	w.succeed(w.deleteBackup(db))
	w.save(db, 1)
	w.run(time.Second)
	w.succeed(w.snapshot(db, db.now(), "s"))
	w.run(2 * lateBy)
	w.recover()
}

// A late request to create a snapshot does not bring it back after its deletion (K37).
func pinArrivesLate(w *world) {
	db := w.begin(oneDay)
	w.arriveLate(func(r *request) bool { return r.verb == "Administer" && r.key == "pin" })
	w.succeed(w.snapshot(db, db.now(), "s"))
	w.succeed(w.deleteSnapshot(db, "s"))
	w.run(2 * lateBy)
	w.recover()
	w.auditRemoval()
}

// A late request to delete a snapshot spares a newer one of the same name (K37).
func unpinArrivesLate(w *world) {
	db := w.begin(oneDay)
	w.arriveLate(func(r *request) bool { return r.is("Administer", "unpin") })
	w.succeed(w.snapshot(db, db.now(), "s"))
	w.succeed(w.deleteSnapshot(db, "s"))
	w.save(db, 1)
	w.succeed(w.snapshot(db, db.now(), "s"))
	w.run(2 * lateBy)
	w.recover()
}
