package cli

import (
	"context"
	"errors"
	"fmt"
	"text/tabwriter"

	"github.com/urfave/cli/v2"

	"github.com/sextantdisk/sextant/internal/admin"
	"github.com/sextantdisk/sextant/internal/backup/restore"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/sliceutil"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/placement"
	"github.com/sextantdisk/sextant/metadata/setting"
)

func deleteVolumeCommand() *cli.Command {
	return &cli.Command{
		Name: "delete", Usage: "move a volume to the trash, or delete it permanently", ArgsUsage: "NAME|ID",
		Description: describe(`
			The volume's name is free at once, but its data stays in the trash for 7 days (the keep-deleted
			setting), where 'sextant volume undelete' can recover it. It is purged earlier if the cluster needs
			the space, or if you remove a node that holds it.

			Deleting a volume does not delete its backup.`,
			"sextant volume delete db",
			"sextant volume delete db --now"),
		Flags: adminFlags(
			boolFlag("force", "delete the volume even if it is in use, and disconnect its clients"),
			boolFlag("now", "delete the data permanently; also works on a volume that is in the trash"),
			ifExistsFlag(), yesFlag(),
		),
		Action: longAdminAction([]string{"NAME"}, deleteVolume),
	}
}

func undeleteVolumeCommand() *cli.Command {
	return &cli.Command{
		Name: "undelete", Usage: "recover a deleted volume from the trash", ArgsUsage: "NAME",
		Description: describe(`
			Deleted volumes stay in the trash for 7 days (the keep-deleted setting). 'sextant volume list --deleted'
			lists them. After that, use 'sextant volume restore' to recover a volume from its backup.`,
			"sextant volume undelete db",
			"sextant volume undelete db --as db-old"),
		Flags:  adminFlags(stringFlag("as", "", "new name for the volume, if its old name has been reused")),
		Action: adminAction([]string{"NAME"}, undeleteVolume),
	}
}

// deleteVolume deletes a volume. With --force, a gateway may still have it open.
//
// When the command returns, a gateway that can reach the metadata service has closed the volume and
// disconnected its clients, because it renews its lease every metadata.RenewEvery. A gateway that
// cannot reach the service has lost its lease. It no longer serves zeroes for unallocated parts of
// the volume, and it can write only until the segment daemons learn of the deletion. In both cases,
// new connections by name reach whichever volume has that name by then.
func deleteVolume(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	v, err := resolveForDelete(ctx, m, c.Args().First(), c.Bool("now"))
	if err != nil {
		return ignoreMissing(c, err)
	}
	if c.Bool("if-exists") && (v.Gone() || v.Deleting && !c.Bool("now")) { // found by its ID
		markUnchanged(c, "volume %s is already deleted", v.Name)
		return nil
	}
	if v, err = confirmVolumeDeletion(ctx, c, m, v); err != nil {
		return ignoreMissing(c, err)
	}
	options := admin.DeleteOptions{Force: c.Bool("force"), Permanent: c.Bool("now")}
	if holder := admin.BlockingHolder(v, options); holder != "" {
		return block.Errorf(block.Held, "volume %s is held by %s, which may still have it mounted: "+
			"use --force, or first run: sextant volume release %[1]s %[2]s", v.Name, holder)
	}
	unsaved := admin.PublishBeforeDelete(ctx, m, v)
	ctx, cancel := context.WithTimeout(ctx, detachedTimeout)
	defer cancel()
	var fullNodes string
	if v.PGs > 0 && !c.Bool("now") {
		fullNodes = describeFullNodes(ctx, m, v.Quorum)
	}
	retained, err := admin.DeleteVolume(ctx, m, v.ID, options)
	if errors.Is(err, block.Held) {
		return block.Errorf(block.Held, "%v. To delete it anyway and disconnect its clients, use --force", restore.ExplainInUse(ctx, m.Volume, v.Name, err))
	}
	if err != nil {
		return err
	}
	defer func() {
		notef(c, "deleted volume %s", v.Name)
		switch {
		case retained == 0:
			notef(c, "it is not in the trash, and can be recovered only from a backup")
		case fullNodes != "":
			notef(c, "it may be purged from the trash at any time, because %s. To recover it before then, run: sextant volume undelete %s", fullNodes, v.Name)
		default:
			notef(c, "it stays in the trash for %s. To recover it, run: sextant volume undelete %s", humanDuration(retained), v.Name)
		}
		switch {
		case unsaved == nil:
		case retained > 0 && !v.Unsaved:
			fmt.Fprintf(c.App.ErrWriter, "warning: its access list, owner and key holders could not be stored in the backup from here: %v. "+
				"A running gateway stores them within a minute\n", unsaved)
		default:
			fmt.Fprintf(c.App.ErrWriter, "warning: its access list, owner and key holders could not be stored in the backup: %v. "+
				"A restored volume may have earlier ones; check it with 'sextant volume show'\n", unsaved)
		}
	}()
	if !c.Bool("force") || v.State == metadata.Closed {
		return nil
	}
	clock.Sleep(ctx, clock.Real(), metadata.LeaseFor)
	return nil
}

// confirmVolumeDeletion asks before a deletion that bypasses the trash. It returns the volume as it is
// after the answer, because a client may have taken it meanwhile.
func confirmVolumeDeletion(ctx context.Context, c *cli.Context, m *metadata.Client, v metadata.Volume) (metadata.Volume, error) {
	if !asksFirst(c) {
		return v, nil
	}
	if !c.Bool("now") {
		ctx, cancel := context.WithTimeout(ctx, adminTimeout)
		defer cancel()
		if room, err := trashHasRoom(ctx, m); err != nil || room {
			return v, err
		}
	}
	if err := confirmDeletion(c, fmt.Sprintf("volume %s (%v)", v.Name, v.Geometry.Size)); err != nil {
		return v, err
	}
	now, err := resolveForDelete(ctx, m, v.ID.String(), c.Bool("now"))
	if err == nil && !now.Gone() && (now.Name != v.Name || v.Deleting && !now.Deleting) {
		err = changedDuringQuestion("volume " + v.Name + " was renamed, rolled back or undeleted")
	}
	return now, err
}

type trashReader interface {
	Settings(ctx context.Context) ([]metadata.SettingInForce, error)
	Volumes(ctx context.Context) ([]metadata.Volume, error)
}

// trashHasRoom reports whether the trash is enabled, and can take another volume.
func trashHasRoom(ctx context.Context, m trashReader) (bool, error) {
	settings, err := m.Settings(ctx)
	if err != nil || findSetting(settings, setting.KeepDeleted.Name).Value == 0 {
		return false, err
	}
	volumes, err := m.Volumes(ctx)
	if err != nil {
		return false, err
	}
	trash := sliceutil.Filter(volumes, func(v metadata.Volume) bool { return v.Trash > 0 })
	return len(trash) < metadata.MaxVolumes, nil
}

// resolveForDelete resolves a name or id to the volume to delete. A permanent deletion may also
// refer to a volume in the trash. Error kinds: NotFound; Exists if a live and a deleted volume
// share the name, because a wrong guess could not be undone.
func resolveForDelete(ctx context.Context, m *metadata.Client, name string, permanent bool) (metadata.Volume, error) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	v, err := m.Volume(ctx, name)
	if !permanent || err != nil && !errors.Is(err, block.NotFound) {
		return v, err
	}
	deleted, missing := m.DeletedVolume(ctx, name)
	switch {
	case errors.Is(missing, block.NotFound):
		return v, err
	case missing != nil || err != nil || deleted.ID == v.ID:
		return deleted, missing
	}
	return v, block.Errorf(block.Exists,
		"both a live and a deleted volume are named %s; use the ID of the one to delete permanently: %s (live) or %s (deleted)",
		name, v.ID, deleted.ID)
}

// describeFullNodes returns a warning that nodes are so full that the cluster may empty the trash
// early to free space (H24). It returns "" if no disk is nearly full and a new protection group
// with quorum q still fits, or if that cannot be determined.
func describeFullNodes(ctx context.Context, m *metadata.Client, q metadata.Quorum) string {
	settings, err := m.Settings(ctx)
	if err != nil {
		return ""
	}
	nodes, err := m.Nodes(ctx)
	if err != nil {
		return ""
	}
	upTo := findSetting(settings, setting.PlaceUpTo.Name).Value
	for i := range nodes {
		nodes[i].PlaceUpTo = int(upTo)
	}
	_, err = placement.Choose(nodes, q)
	var full []string
	for _, n := range nodes {
		needed := errors.Is(err, block.NoSpace) || n.Health.Fullness >= metadata.NearlyFull
		if needed && n.Usable() && n.State != metadata.NodeRemoved && placement.Full(n) {
			full = append(full, string(n.ID))
		}
	}
	switch len(full) {
	case 0:
		return ""
	case 1:
		return "node " + full[0] + " is too full for new groups"
	}
	return "nodes " + abbreviateNodes(full) + " are too full for new groups"
}

func undeleteVolume(ctx context.Context, c *cli.Context, m *metadata.Client) error {
	deleted, err := m.DeletedVolume(ctx, c.Args().First())
	if err != nil {
		return err
	}
	v, err := m.UndeleteVolume(ctx, deleted.ID.String(), c.String("as"))
	if err != nil {
		return err
	}
	notef(c, "recovered volume %s from the trash", v.Name)
	return showVolume(c, v)
}

// listDeleted prints the volumes in the trash.
func listDeleted(c *cli.Context, volumes []metadata.Volume) error {
	out := jsonList(volumes, toVolumeJSON)
	return printResult(c, out, func(w *tabwriter.Writer) {
		printRow(w, withLabelHeadings(c, "NAME", "SIZE", "USED", "PURGED IN", "ID")...)
		for i := range out {
			printRow(w, withLabelCells(c, &volumes[i],
				out[i].Name, volumes[i].Geometry.Size, out[i].displayUsed(), humanDuration(volumes[i].Trash), out[i].ID)...)
		}
	})
}
