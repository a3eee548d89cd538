package cli

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/metadata/setting"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// savedLists are the lists of clients (C12), the owners (H26) and the holders of keys (E8) that are known to be in a store.
type savedLists struct {
	volume func(ctx context.Context, id string) (metadata.Volume, error) // with its wrapped keys, which lists leave out

	store  string
	since  time.Time
	last   map[block.VolumeID]metadata.AccessNumber
	keys   map[block.VolumeID]metadata.KeysRevision
	owners map[block.VolumeID]metadata.Owner
}

// listsAgain is how often all are stored once more: the store may have lost some.
const listsAgain = 24 * time.Hour

// keep brings those there that were changed. What it has no time for has to wait for the next call.
func (l *savedLists) keep(ctx context.Context, s objstore.Store, cluster block.ClusterID, all []metadata.Volume) error {
	if l.store != s.String() || time.Since(l.since) > listsAgain {
		l.reset(s)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*watchEvery)
	defer cancel()
	began := time.Now()
	for _, v := range all {
		if v.Unsaved || v.Deleting && v.Trash == 0 || time.Since(began) > watchEvery {
			continue
		}
		if err := l.keepOne(ctx, view.Volume{Store: s, Cluster: cluster, ID: v.ID}, v); err != nil {
			return err
		}
	}
	return nil
}

// reset forgets what is known to be stored.
func (l *savedLists) reset(s objstore.Store) {
	l.store, l.since = s.String(), time.Now()
	l.last, l.keys = map[block.VolumeID]metadata.AccessNumber{}, map[block.VolumeID]metadata.KeysRevision{}
	l.owners = map[block.VolumeID]metadata.Owner{}
}

// keepOne stores what has changed of v. It stores nothing before the volume's backup has begun.
func (l *savedLists) keepOne(ctx context.Context, to view.Volume, v metadata.Volume) error {
	err := l.keepAccess(ctx, to, v.Access)
	if err == nil {
		err = l.keepKeys(ctx, to, v.Keys)
	}
	if err == nil {
		err = l.keepOwner(ctx, to, v)
	}
	if errors.Is(err, block.NotFound) {
		return nil
	}
	return err
}

// keepOwner stores the owner of v. A volume without one may have had one before, which only the
// store knows. That takes a request per volume, so it is checked only for deleted volumes.
func (l *savedLists) keepOwner(ctx context.Context, to view.Volume, v metadata.Volume) error {
	if stored, known := l.owners[v.ID]; stored == v.Owner && (known || !v.Deleting) {
		return nil
	}
	err := to.SetOwner(ctx, string(v.Owner))
	if err == nil {
		l.owners[v.ID] = v.Owner
	}
	return err
}

// saveTimeout bounds how long a command that deletes a volume waits for the backup store.
const saveTimeout = 5 * time.Second

// saveBeforeDelete stores the list, owner and keys of a volume that is about to be deleted (C12).
// Gateways store them too, but the volume may be gone before the next one looks.
func saveBeforeDelete(ctx context.Context, m *metadata.Client, v metadata.Volume) error {
	v.Deleting = true
	err := saveNow(ctx, m, v)
	if v.Access == nil && v.Keys == nil && v.Owner == "" {
		return nil // most such volumes never had an owner, so an unreachable store is not worth a warning
	}
	return err
}

// saveNow stores the list, owner and keys of v in the cluster's backup store, if there is one.
func saveNow(ctx context.Context, m *metadata.Client, v metadata.Volume) error {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	settings, err := m.Settings(ctx)
	address := settingOf(settings, setting.Backup.Name).Text
	if err != nil || address == "" {
		return err
	}
	info, err := m.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	if at, err := objstore.ParseAddress(address); err == nil && at.Folder != "" {
		if _, err := os.Stat(at.Folder); err != nil {
			return err
		}
		if err := lookAsCommand(ctx, m, address); err != nil {
			return err
		}
	}
	s, err := openStore(ctx, address)
	if err != nil {
		return err
	}
	lists := savedLists{volume: m.Volume}
	lists.reset(s)
	return lists.keepOne(ctx, view.Volume{Store: s, Cluster: info.Cluster, ID: v.ID}, v)
}

func (l *savedLists) keepAccess(ctx context.Context, to view.Volume, now *metadata.Access) error {
	if now.Last() == l.last[to.ID] {
		return nil
	}
	a := view.Access{Number: view.AccessNumber(now.Last()), All: now.All}
	for _, x := range now.Clients {
		a.Clients = append(a.Clients, view.Allowed(x))
	}
	err := to.SetAccess(ctx, a)
	if err == nil {
		l.last[to.ID] = now.Last()
	}
	return err
}

func (l *savedLists) keepKeys(ctx context.Context, to view.Volume, now *metadata.Keys) error {
	if now == nil || now.Revision == l.keys[to.ID] {
		return nil
	}
	v, err := l.volume(ctx, to.ID.String())
	if err != nil || v.Keys == nil {
		return err
	}
	wrapped, err := metadata.EncodeKeys(v.Keys)
	if err == nil {
		err = to.SetKeys(ctx, uint32(v.Keys.Revision), wrapped)
	}
	if err == nil {
		l.keys[to.ID] = v.Keys.Revision
	}
	return err
}
