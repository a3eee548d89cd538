package mutant

// Mutants of the metadata leader's automatic actions and of its advice.
const (
	PlaceUnreached       Mutant = "place-unreached"        // heartbeats alone make a node usable (L6)
	RestoreWaits         Mutant = "restore-waits"          // a zone is taken back only after five minutes (L10)
	AdviceUnchecked      Mutant = "advice-unchecked"       // status advises commands that would be refused (L9)
	ChangeNeverCancelled Mutant = "change-never-cancelled" // a change without progress keeps its target (L9)
	PurgeUnneeded        Mutant = "purge-unneeded"         // any disk that takes no new groups purges deleted volumes (L9)
)
