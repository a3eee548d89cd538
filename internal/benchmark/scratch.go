package benchmark

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/admin"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/gateway"
	"github.com/sextantdisk/sextant/metadata"
)

// stepTimeout bounds each step before and after the jobs, such as opening the volume.
const stepTimeout = 30 * time.Second

// scratchName returns the name that marks a volume as a scratch volume (L23). A later release must
// recognize it, so the encoding must not change.
func scratchName(id block.VolumeID) string {
	sum := sha256.Sum256(id[:])
	return fmt.Sprintf("bench-%x", sum[:6])
}

// deleteLeftovers deletes the scratch volumes of runs that were killed. A volume without data may
// belong to a run that is about to connect, so it is given until grace has passed.
func deleteLeftovers(ctx context.Context, m *metadata.Client, grace time.Duration, notify, warn func(string)) error {
	all, err := m.Volumes(ctx)
	if err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	for _, v := range all {
		if v.Deleting || v.Name != scratchName(v.ID) {
			continue
		}
		if v.PGs == 0 {
			notify(fmt.Sprintf("waiting up to %v to see whether another benchmark uses volume %s", grace, v.Name))
			awaitData(starting, m, v.ID)
		}
		switch err := deleteIfDetached(ctx, m, v.Name); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			notify(fmt.Sprintf("deleted volume %s, which an earlier benchmark left behind", v.Name))
		case errors.Is(err, block.Held):
			warn(fmt.Sprintf("volume %s is in use: if another benchmark is running, both will show lower results", v.Name))
		case !errors.Is(err, block.NotFound):
			return block.Wrap(block.KindOf(err), err, "cannot delete volume %s, which an earlier benchmark left behind", v.Name)
		}
	}
	return nil
}

// awaitData waits until a volume has been written or deleted, or ctx ends.
func awaitData(ctx context.Context, m *metadata.Client, id block.VolumeID) {
	for clock.Sleep(ctx, clock.Real(), 200*time.Millisecond) {
		if v, err := m.Volume(ctx, id.String()); errors.Is(err, block.NotFound) || err == nil && (v.PGs > 0 || v.Deleting) {
			return
		}
	}
}

// deleteIfDetached takes a name, so that it spares a volume that was renamed meanwhile.
func deleteIfDetached(ctx context.Context, m *metadata.Client, name string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return gateway.RetryWhileAttached(ctx, func() error { return m.DeleteVolume(ctx, name, false) })
}

// checkSpace requires room for the volume twice, because overwritten data is not freed at once.
func checkSpace(ctx context.Context, m *metadata.Client, q metadata.Quorum, size block.ByteCount) error {
	missing, err := admin.SpaceShortfall(ctx, m, q, 2*size)
	if err != nil || missing == 0 {
		return err
	}
	return block.Errorf(block.NoSpace, "the benchmark needs room for %v, twice its volume's size, but the cluster has room for %v with %s: "+
		"use a smaller --size, or wait if a volume was just deleted", 2*size, 2*size-min(missing, 2*size), block.Counted(q.Copies, "copy"))
}

// createScratch creates a volume that is not backed up. It ignores an interrupt, because an abandoned
// call could take effect after the cleanup.
func createScratch(ctx context.Context, m *metadata.Client, id block.VolumeID, cfg *Config) (metadata.Volume, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	v, err := m.CreateVolume(ctx, metadata.VolumeSpec{ID: id, Name: scratchName(id), Geometry: cfg.Geometry, Quorum: cfg.Quorum, Unsaved: true})
	if err == nil && !v.Unsaved { // below cluster version 8
		_, err = m.ChangeVolume(ctx, id.String(), metadata.VolumeChange{Backup: new(false)})
	}
	return v, err
}

// openScratch connects to v. It checks what it got, because some NBD servers and proxies serve their
// one disk under any name.
func openScratch(ctx context.Context, at greet.Address, v *metadata.Volume) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	conn, e, err := greet.Go(ctx, at, v.ID.String())
	switch {
	case errors.Is(err, block.NotFound):
		return nil, block.Wrap(block.NotFound, err, "cannot open the scratch volume (do --gateway and --metadata name the same cluster?)")
	case err != nil:
		return nil, err
	case !e.Sextant || e.Name != v.Name:
		conn.Close()
		return nil, block.Errorf(block.Mismatch, "%s offered another disk than the scratch volume, so nothing was written: "+
			"name one of this cluster's gateways with --gateway", at)
	}
	return conn, nil
}

// deleteScratch deletes this run's volume, even after an interrupt. It uses force only if the gateway
// does not release the volume, because the gateway then logs an error.
func deleteScratch(ctx context.Context, m *metadata.Client, id block.VolumeID) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	unforced, stop := context.WithTimeout(ctx, stepTimeout/3)
	defer stop()
	if _, err := admin.DeleteVolume(unforced, m, id, admin.DeleteOptions{Permanent: true}); err == nil {
		return nil
	}
	if _, err := admin.DeleteVolume(ctx, m, id, admin.DeleteOptions{Force: true, Permanent: true}); err != nil {
		return block.Wrap(block.KindOf(err), err, "the scratch volume remains until the next benchmark, or 'sextant volume delete %s --now'", scratchName(id))
	}
	return nil
}
