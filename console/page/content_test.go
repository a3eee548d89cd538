package page_test

import (
	"strings"
	"testing"
	"time"

	"github.com/sextantdisk/sextant/console/page"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/consoletest"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/advice"
	"github.com/sextantdisk/sextant/metadata/setting"
)

func TestK58BackupCardShowsShortestRetention(t *testing.T) {
	checkText(t, "one volume keeps less", textOf(t, "healthy", "/", func(k *page.Known) {
		k.Status.Volumes[0].Volume.Keep.Seconds = time.Hour
	}), "any second of the last hour")
	checkText(t, "one volume keeps more", textOf(t, "healthy", "/", func(k *page.Known) {
		k.Status.Volumes[0].Volume.Keep.Seconds = 1000 * time.Hour
	}), "any second of the last 7 days")
}

// TestBackupCardShowsFailures checks that while something is not backed up, the backup card says
// so, and links to the problem.
func TestBackupCardShowsFailures(t *testing.T) {
	const all, now = "Every volume can be restored", "New writes are backed up within"
	checkText(t, "all is well", textOf(t, "healthy", "/", nil), all, now+" seconds")
	refuses := func(k *page.Known) {
		for i := range k.Status.Volumes {
			k.Status.Volumes[i].Counters[metadata.CounterBackupLate] = 0
		}
	}
	checkText(t, "the store refuses", textOf(t, "gone", "/", refuses), "not "+all, "not "+now, "Some data is not being backed up", "Data already backed up can be restored")
	checkText(t, "the store has just gone down", textOf(t, "healthy", "/", func(k *page.Known) {
		k.Status.Volumes[0].Counters = map[string]uint64{metadata.CounterBackupLate: 40}
	}), "not "+now, "1 volume is behind, by up to 40 s")
	checkText(t, "it is late", textOf(t, "gone", "/", nil), "not "+all, "1 volume is behind, by up to 14 minutes")
	if !strings.Contains(draw(t, "gone", "/"), `href="/problems?about=backup"`) {
		t.Error("the card does not lead to the problem")
	}
	checkText(t, "the problem", textOf(t, "gone", "/problems?about=backup", nil), "cannot store backups", "not node a1")
	checkText(t, "no leader", textOf(t, "silent", "/", nil), "not "+all, "not "+now, "It is not known whether the backup is still running")
	checkText(t, "no setting is known", textOf(t, "healthy", "/", func(k *page.Known) { k.Settings = nil }), "not The cluster has no backup", "The backup settings are not known yet")
	checkText(t, "it takes its time", textOf(t, "healthy", "/", func(k *page.Known) {
		for i := range k.Settings {
			if k.Settings[i].Name == setting.BackupEvery.Name {
				k.Settings[i].Value = 3600
			}
		}
	}), now+" 60 minutes")
}

// TestRepairShowsMissingCopies checks that "Nothing to repair" appears only if every copy is
// complete.
func TestRepairShowsMissingCopies(t *testing.T) {
	const nothing = "not Nothing to repair"
	repairAfter := func(v setting.Value) func(k *page.Known) {
		return func(k *page.Known) {
			for i := range k.Settings {
				if k.Settings[i].Name == setting.RepairAfter.Name {
					k.Settings[i].Value = v
				}
			}
		}
	}
	node := func(change func(n *metadata.Node)) func(k *page.Known) {
		return func(k *page.Known) { change(&k.Status.Nodes[3]) }
	}
	volume := func(change func(vs *metadata.VolumeStatus)) func(k *page.Known) {
		return func(k *page.Known) { change(&k.Status.Volumes[1]) }
	}
	fails := node(func(n *metadata.Node) { n.Health.Failed = "I/O error" })
	for _, at := range []string{"/", "/repairs"} {
		for what, c := range map[string]struct {
			state  string
			change func(k *page.Known)
			want   []string
		}{
			"all is well":             {"healthy", nil, []string{"Nothing to repair"}},
			"three nodes are down":    {"gone", nil, []string{nothing, "21,075 copies missing", "They are on a1 (down), b1", "They are not being rebuilt: 3 of 12 machines failed together, which suggests a common cause (network, power, a resource limit)."}},
			"automatic repair is off": {"healthy", func(k *page.Known) { repairAfter(0)(k); fails(k) }, []string{nothing, "the setting repair-after is off", "not unusable for"}},
			"in an upgrade":           {"healthy", func(k *page.Known) { k.Status.Level = 4; fails(k) }, []string{nothing, "until the cluster upgrade is finished", "not unusable for"}},
			"a disk has failed":       {"healthy", fails, []string{nothing, "7,025 copies missing", "a4 (disk failed)", "unusable for 20 minutes (setting repair-after)"}},
			"in maintenance":          {"healthy", node(func(n *metadata.Node) { n.Up, n.Maintenance = false, time.Minute }), []string{nothing, "This is planned", "not repair-after"}},
			"unreachable":             {"healthy", node(func(n *metadata.Node) { n.Unreachable = true }), []string{nothing, "a4 (unreachable)"}},
			"it was empty":            {"healthy", node(func(n *metadata.Node) { n.Up, n.Segments = false, 0 }), []string{"Nothing to repair"}},
			"not heard yet":           {"healthy", node(func(n *metadata.Node) { n.Up, n.Heard = false, false }), []string{nothing, "Not known yet"}},
			"damage is left":          {"healthy", node(func(n *metadata.Node) { n.Health.Unmended = 3 }), []string{nothing, "3 locations damaged"}},
			"copies lack something":   {"healthy", volume(func(vs *metadata.VolumeStatus) { vs.Standing.Lacking = 12000 }), []string{nothing, "12,000 copies incomplete"}},
			"a zone is left out":      {"healthy", volume(func(vs *metadata.VolumeStatus) { vs.ReducedTotal = 2 }), []string{nothing, "2 groups without a zone"}},
			"groups change":           {"healthy", volume(func(vs *metadata.VolumeStatus) { vs.ChangesTotal = 2 }), []string{nothing, "Copies are moving"}},
		} {
			checkText(t, what+", "+at, textOf(t, c.state, at, c.change), c.want...)
		}
	}
}

// TestClusterWithoutNodes checks that the warning about a new cluster does not hide its own verdict.
func TestClusterWithoutNodes(t *testing.T) {
	text := textOf(t, "empty", "/", func(k *page.Known) { k.Status.Warnings = advice.Warnings(k.Status) })
	checkText(t, "no nodes", text, "Ready for its first nodes", "has no nodes", "not Healthy")
}

// TestRebuildScheduleIsShown checks that the console shows the rebuild schedule of a real problem.
func TestRebuildScheduleIsShown(t *testing.T) {
	all := consoletest.States()["healthy"].Status.Nodes
	for want, c := range map[string]struct {
		repair metadata.Repair
		down   []int
	}{
		"They will be rebuilt on other nodes in 14m0s (setting repair-after).":                                 {metadata.Repair{In: 14 * time.Minute}, []int{0}},
		"They are not being rebuilt: repair is paused; to resume it, run: sextant cluster pause repair --end.": {metadata.Repair{Why: "repair is paused; to resume it, run: `sextant cluster pause repair --end`"}, []int{0}},
		"They are not rebuilt while a whole zone is down":                                                      {metadata.Repair{Why: "all nodes of zone a failed together"}, []int{0, 1, 2, 3}},
	} {
		checkText(t, "repairs", textOf(t, "healthy", "/repairs", func(k *page.Known) {
			c.repair.Node, c.repair.Copies, c.repair.Kept = all[0].ID, all[0].Segments, true
			for _, i := range c.down {
				k.Status.Nodes[i].Up, k.Status.Nodes[i].Silent = false, time.Minute
			}
			k.Status.Repairs, k.Status.Settings = []metadata.Repair{c.repair}, setting.Values{setting.RepairAfter.Name: 1200}
			k.Status.Problems = advice.Problems(k.Status, false)
		}), want)
	}
}

// TestRepairSentencesAreComplete checks that the repair text is made of complete sentences, even if
// the remaining amount is unknown.
func TestRepairSentencesAreComplete(t *testing.T) {
	for want, pulls := range map[string]metadata.Pulls{
		"1 copy is catching up from peers. Client I/O has priority.":                            {Segments: 1},
		"2 copies are catching up from peers. Copying at 1 MiB/s. Client I/O":                   {Segments: 2, Rate: 1 << 20},
		"2 copies are catching up from peers. 5 GiB to go. Client I/O has priority.":            {Segments: 2, Left: 5 << 30},
		"2 copies are catching up from peers. 5 GiB to go at 1 MiB/s. Client I/O has priority.": {Segments: 2, Left: 5 << 30, Rate: 1 << 20},
	} {
		checkText(t, "the card", textOf(t, "healthy", "/", func(k *page.Known) { k.Status.Nodes[0].Health.Pulls = pulls }), want)
	}
}

// TestDamageCountsMatchStatus checks that the console counts damage as 'sextant status' does.
func TestDamageCountsMatchStatus(t *testing.T) {
	checkText(t, "repairs", textOf(t, "gone", "/repairs", nil), "Damage found since start Blocks repaired Damaged now", "130,000 9,100 2,918")
	checkText(t, "the node", textOf(t, "gone", "/nodes/a2", nil), "2,918 not repaired yet; errors found since it started: 130,000")
}

// TestV5StaleFactsLookStale checks that facts from before the metadata service stopped answering are
// gray, and in the past tense.
func TestV5StaleFactsLookStale(t *testing.T) {
	got := draw(t, "silent", "/")
	facts, _, _ := strings.Cut(got[strings.Index(got, `class="facts"`):], "</dl>")
	if n := strings.Count(facts, `<dd class="off">was: `); n != 4 || strings.Contains(facts, "leader") {
		t.Errorf("%d of 4 facts look old: %s", n, facts)
	}
	for _, at := range []string{"/", "/problems", "/nodes/b3", "/volumes/archive"} {
		got := draw(t, "silent", at)
		if !strings.Contains(got, "Problems at that time:") || strings.Contains(got, `<li class="bad">`) || strings.Contains(got, `<li class="warn">`) {
			t.Errorf("%s shows old problems as current", at)
		}
		checkText(t, at, textOf(t, "failed", at, nil), "not Problems at that time")
	}
	checkText(t, "/volumes", textOf(t, "silent", "/volumes", nil), "was: up to date")
	checkText(t, "/nodes", textOf(t, "silent", "/nodes", nil), "11 of 12 nodes were working")
}

// TestLongNamesLeaveRoom checks that names of 63 characters do not push columns out of a table.
func TestLongNamesLeaveRoom(t *testing.T) {
	css, err := page.Static.ReadFile("static/style.css")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(css), "tbody th,.id{white-space:normal;overflow-wrap:anywhere;") {
		t.Error("names in tables do not wrap")
	}
	if got := draw(t, "gone", "/volumes"); !strings.Contains(got, `<th scope="row"><a href="/volumes/archive-of-all`) || !strings.Contains(got, `<td class="id">g1</td>`) {
		t.Error("a name is in a cell that does not wrap")
	}
}

// TestMissingItemsAreNamed checks that a page names the requested item that it cannot find.
func TestMissingItemsAreNamed(t *testing.T) {
	checkText(t, "a zone", textOf(t, "healthy", "/nodes?zone=z", nil), "Zone z has no nodes", "not There are no nodes yet")
	checkText(t, "a volume", textOf(t, "healthy", "/restore?volume=mial", nil), `There is no volume "mial"`)
	checkText(t, "a backup", textOf(t, "healthy", "/restore?volume=db-main", func(k *page.Known) {
		for id := range k.Pasts {
			k.Pasts[id] = &page.Past{}
		}
	}), "The backup has no restore point for this volume yet")
}

// TestGrowthIsPromisedBelowTheLimit covers a volume that the operator has made larger than its
// --max-size.
func TestGrowthIsPromisedBelowTheLimit(t *testing.T) {
	v := consoletest.States()["healthy"].Status.Volumes[1].Volume
	for limit, want := range map[block.ByteCount]string{v.Geometry.Size * 2: "grows up to", v.Geometry.Size / 2: "not grows up to"} {
		checkText(t, limit.String(), textOf(t, "healthy", "/volumes/"+v.Name, func(k *page.Known) { k.Status.Volumes[1].Volume.MaxSize = limit }), want)
	}
}
