package leader

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	backupclient "github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/placement"
	"github.com/sextantdisk/sextant/metadata/state"
)

// withEncrypted starts a one-member cluster with the encrypted volume v.
func withEncrypted(t *testing.T) (*member, *metadata.Client, metadata.Volume) {
	t.Helper()
	n, c := startSingle(t, nil)
	v, err := c.CreateVolume(within(t), metadata.VolumeSpec{
		Name: "v", Geometry: block.Geometry{Size: block.GiB, PGSize: block.GiB}, Quorum: metadata.DefaultQuorum, AllowUnplaceable: true,
		Keys: &metadata.Keys{
			Revision: 1, Numbers: []block.KeyNumber{0},
			Holders: []metadata.KeyHolder{{Number: 1, Name: "passphrase", Wrapped: []byte("wrapped")}},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return n, c, v
}

// TestE9GatewayWithoutKeysCannotTakeOver checks that an encrypted volume stays with its gateway until
// another gateway has unwrapped its newest keys.
func TestE9GatewayWithoutKeysCannotTakeOver(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n, c, v := withEncrypted(t)
		open := func(unwrapped metadata.KeysRevision, worker bool) metadata.Opened {
			t.Helper()
			opened, err := c.OpenVolume(within(t), metadata.OpenRequest{Volume: "v", Gateway: "g", Takeover: !worker, Unwrapped: unwrapped, Keeper: worker})
			if err != nil {
				t.Fatal(err)
			}
			return opened
		}
		if o := open(0, false); !o.Locked || o.Volume.Epoch != 0 || string(o.Volume.Keys.Holders[0].Wrapped) != "wrapped" {
			t.Errorf("a gateway without keys got %+v", o)
		}
		if o := open(1, false); o.Locked || o.Volume.Epoch != 1 {
			t.Errorf("a gateway with the keys got %+v", o)
		}
		next := *v.Keys
		next.Revision, next.Numbers, next.Links = 2, []block.KeyNumber{0, 1}, make([]byte, metadata.LinkBytes)
		if _, err := c.SetVolumeKeys(within(t), "v", &next); err != nil {
			t.Fatal(err)
		}
		if reported := newDaemon(t, c, "a1").Beat(nil); !slices.Equal(reported.Grown, []block.VolumeID{v.ID}) {
			t.Errorf("a segment daemon is not told to note the new keys: %+v", reported)
		}
		if o := open(1, false); !o.Locked || o.Volume.Epoch != 1 || !o.Volume.Keys.Equal(&next) {
			t.Errorf("a gateway that lacks the newest key got %+v", o)
		}
		older := &pb.OpenVolumeRequest{Volume: "v", Gateway: "old", Takeover: true, Level: state.KeysLevel - 1}
		if _, err := n.server.OpenVolume(within(t), older); !errors.Is(err, block.Version) || !strings.Contains(err.Error(), "v is encrypted") {
			t.Errorf("a gateway that does not know encryption: %v", err)
		}
		if err := c.CloseVolume(within(t), metadata.CloseRequest{Volume: v.ID, Epoch: 1, ReadLeasesExpired: true}); err != nil {
			t.Fatal(err)
		}
		if o := open(0, true); o.Locked || o.Volume.Epoch != 2 {
			t.Errorf("a repair worker, which reads and writes nothing, got %+v", o)
		}
	})
}

// TestE9StatusNamesGatewaysWithoutKeys checks that status names a gateway that was asked for a
// volume and lacks its keys, until a gateway with the keys opens the volume.
func TestE9StatusNamesGatewaysWithoutKeys(t *testing.T) {
	virtual(t, func(t *testing.T) {
		k, id := &missingKeys{clock: clock.Real()}, block.VolumeID{1}
		later := func(d time.Duration) { // simulates the passage of d
			for id, a := range k.asked {
				k.asked[id] = keyRequest{a.gateway, a.since.Add(-d), a.last.Add(-d)}
			}
		}
		expect := func(when string, want metadata.GatewayID) {
			t.Helper()
			if got := k.gatewayFor(id); got != want {
				t.Errorf("%s: %q lacks the keys; want %q", when, got, want)
			}
		}
		expect("no client has asked", "")
		k.record(id, "g", false)
		expect("it may be unwrapping them", "")
		later(unwrapTimeout)
		expect("it does not come back", "g")
		k.record(id, "h", false)
		expect("clients go on asking", "h")
		later(missingKeysTTL)
		expect("that was long ago", "")
		k.record(id, "g", false)
		later(unwrapTimeout)
		k.record(id, "h", true)
		expect("another one has them", "")

		n, c, v := withEncrypted(t)
		// A command or a backup task that lacks the keys keeps no client out.
		for _, r := range []metadata.OpenRequest{{Volume: "v", Gateway: "g"}, {Volume: "v", Gateway: "command", Unattended: true}} {
			if _, err := c.OpenVolume(within(t), r); err != nil {
				t.Fatal(err)
			}
		}
		k = &n.mem.missingKeys
		k.mu.Lock()
		later(unwrapTimeout)
		k.mu.Unlock()
		if st, err := c.Status(within(t)); err != nil ||
			!slices.ContainsFunc(st.Problems, func(p metadata.Problem) bool { return strings.Contains(p.What, "gateway g was asked") }) {
			t.Errorf("status reports %+v, %v of volume %s", st.Problems, err, v.Name)
		}
	})
}

// TestE8OldKeyOutlivesItsRestorePoints checks that the first data key is deleted once the oldest
// restore point is from an epoch in which no block used it.
func TestE8OldKeyOutlivesItsRestorePoints(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, c, v := withEncrypted(t)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		_, err := c.SetSettings(within(t), []metadata.SettingText{{Name: "backup", Value: "/srv/backup"}})
		must(err)
		next := v.Keys.Next()
		next.Numbers, next.Links, next.Rewrite = []block.KeyNumber{0, 1}, make([]byte, metadata.LinkBytes), true
		_, err = c.SetVolumeKeys(within(t), "v", next)
		must(err)
		for epoch, revision := range []metadata.KeysRevision{2, 3} {
			epoch := block.VolumeEpoch(epoch + 1)
			_, err = c.OpenVolume(within(t), metadata.OpenRequest{Volume: "v", Gateway: "g", Unwrapped: revision, Takeover: true})
			must(err)
			if epoch == 1 {
				must(c.NoteRewritten(within(t), v.ID, epoch, 1, block.GiB, true))
			}
			must(c.OldestMoment(within(t), v.ID, epoch, epoch))
			if now, err := c.Volume(within(t), "v"); err != nil || len(now.Keys.Numbers) != 3-int(epoch) {
				t.Errorf("with a restore point of epoch %d the volume has data keys %v, %v", epoch, now.Keys.Numbers, err)
			}
		}
	})
}

// TestE7ListsHaveNoKeys checks that a volume list, which may have thousands of entries, names the
// key holders but omits the wrapped keys.
func TestE7ListsHaveNoKeys(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, c, v := withEncrypted(t)
		all, err := c.Volumes(within(t))
		if err != nil || len(all) != 1 || len(all[0].Keys.Holders) != 1 || all[0].Keys.Holders[0].Wrapped != nil {
			t.Errorf("a list has %+v, %v", all, err)
		}
		if one, err := c.Volume(within(t), "v"); err != nil || !one.Keys.Equal(v.Keys) {
			t.Errorf("the volume itself has %+v, %v", one.Keys, err)
		}
	})
}

// TestKeysNeedTheirLevel checks that key commands need their cluster version, because members that
// do not know them would stop.
func TestKeysNeedTheirLevel(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n, c, v := withEncrypted(t)
		resetToFirstLevel(n)
		again := metadata.VolumeSpec{Name: "w", Geometry: v.Geometry, Quorum: v.Quorum, AllowUnplaceable: true, Keys: v.Keys}
		if _, err := c.CreateVolume(within(t), again); !errors.Is(err, block.Version) {
			t.Errorf("made below level 6: %v", err)
		}
		if _, err := c.SetVolumeKeys(within(t), "v", v.Keys); !errors.Is(err, block.Version) {
			t.Errorf("changed below level 6: %v", err)
		}
	})
}

// TestE4OldNodesGetNoEncryptedCopies checks that creating the first encrypted volume names a node that is
// too old for it, and that the node gets no new copies from then on.
func TestE4OldNodesGetNoEncryptedCopies(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n, c := startSingle(t, nil)
		var all []*daemon
		for _, id := range []string{"a1", "a2", "b1", "b2", "c1", "c2"} {
			d := newDaemon(t, c, id)
			d.Beat(nil)
			all = append(all, d)
		}
		old := all[2].Heartbeat()
		if _, err := n.server.Heartbeat(within(t), &pb.HeartbeatRequest{
			Node: "b1", Disk: metadata.IDToPB(old.Disk),
			Boot: uint64(old.Boot), Capacity: uint64(old.Capacity),
		}); err != nil {
			t.Fatal(err)
		}
		spec := metadata.VolumeSpec{Name: "v", Geometry: block.Geometry{Size: block.GiB, PGSize: block.GiB}, Quorum: metadata.DefaultQuorum}
		if _, err := c.CreateVolume(within(t), spec); err != nil {
			t.Fatalf("a volume that is not encrypted: %v", err)
		}
		spec.Name, spec.Keys = "w", &metadata.Keys{
			Revision: 1, Numbers: []block.KeyNumber{0},
			Holders: []metadata.KeyHolder{{Number: 1, Name: "passphrase", Wrapped: []byte("wrapped")}},
		}
		if _, err := c.CreateVolume(within(t), spec); !errors.Is(err, block.Version) ||
			!strings.Contains(err.Error(), "b1 cannot store encrypted volumes yet: upgrade first") {
			t.Errorf("with an old node: %v", err)
		}
		spec.AllowUnplaceable = true
		if _, err := c.CreateVolume(within(t), spec); err != nil {
			t.Fatal(err)
		}
		if _, err := placement.Choose(n.Nodes(true), spec.Quorum); !errors.Is(err, block.Unavailable) ||
			!strings.Contains(err.Error(), "b1 cannot store encrypted volumes: upgrade it") {
			t.Errorf("a new group would go there: %v", err)
		}
		all[2].Beat(nil)
		if _, err := placement.Choose(n.Nodes(true), spec.Quorum); err != nil {
			t.Errorf("after the upgrade: %v", err)
		}
	})
}

func TestE8PlaintextCannotReplaceEncrypted(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, c, v := withEncrypted(t)
		spec := metadata.VolumeSpec{Name: "plain", Geometry: v.Geometry, Quorum: v.Quorum, AllowUnplaceable: true}
		if _, err := c.CreateVolume(within(t), spec); err != nil {
			t.Fatal(err)
		}
		spec.Name, spec.Replaces = "announced", v.ID
		_, create := c.CreateVolume(within(t), spec)
		_, replace := c.ReplaceVolume(within(t), "plain", "v", "former")
		set := backupclient.New(c).ReplaceVolumes(within(t), []backupclient.Replacement{{Volume: "plain", Name: "v", Former: "former"}})
		for call, err := range map[string]error{"CreateVolume": create, "ReplaceVolume": replace, "ReplaceVolumes": set} {
			if !errors.Is(err, block.Invalid) || !strings.Contains(err.Error(), "v is encrypted") {
				t.Errorf("%s: %v, want a refusal", call, err)
			}
		}
		if _, err := c.ReplaceVolume(within(t), "v", "plain", "former"); err != nil {
			t.Errorf("replacing a plaintext volume with an encrypted one: %v", err)
		}
	})
}
