package cli

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sort"
	"strings"
	"time"

	"github.com/sextantdisk/sextant/attach/greet"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/trust"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/nbd"
	"github.com/sextantdisk/sextant/volume"
)

// backend shows volumes as NBD exports: nbd and volume do not know each other.
type backend struct {
	client  *metadata.Client
	manager *volume.Manager
	fail    func(error) // ends the gateway
	log     *slog.Logger
	doubts  trust.Seldom // about clients that may not use a volume
}

const defaultVolume = "default"

// openTries is how often a volume is looked up by its name that is deleted,
// renamed or taken by another gateway before it can be opened.
const openTries = 3

// List names the volumes that a client may use.
func (b *backend) List(ctx context.Context, who nbd.Caller) ([]nbd.Export, error) {
	vols, err := b.client.Volumes(ctx)
	if err != nil {
		b.abandoned()
		return nil, err
	}
	var out []nbd.Export
	for _, v := range vols {
		if !v.Deleting && metadata.Decide(callerOf(who, ""), v.Access) != metadata.NoRight {
			out = append(out, export(v, v.Geometry.Size))
		}
	}
	sort.Slice(out, func(i, j int) bool { return out[i].Name < out[j].Name })
	return out, nil
}

func export(v metadata.Volume, size block.ByteCount) nbd.Export {
	return nbd.Export{
		Name: v.Name, Description: "sextant volume of " + size.String(), Size: size,
		MinBlock: 1, PreferredBlock: block.Size,
	}
}

// seenBy is the export as a client sees it that has named itself: it comes back by the
// volume's id, whoever has the name by then (D13).
func seenBy(asked greet.Name, e nbd.Export, id block.VolumeID) nbd.Export {
	if asked.Client != "" {
		asked.Volume = id.String()
		e.Client, e.Attachment, e.Canonical = asked.Client, asked.Attachment, asked.String()
	}
	return e
}

// beside adds to an export's description who else uses the volume. `sextant attach` reads that
// (greet.Export.Others).
func beside(asked greet.Name, e nbd.Export, v *volume.Volume) nbd.Export {
	if others := v.Others(asked.Client); len(others) > 0 {
		e.Description += ", in use by " + strings.Join(others, ", ")
	}
	return e
}

// Describe tells of one volume; "" is the volume called "default".
func (b *backend) Describe(ctx context.Context, who nbd.Caller, name string) (nbd.Export, error) {
	v, asked, err := b.find(ctx, who, name)
	if err != nil {
		return nbd.Export{}, err
	}
	e := seenBy(asked, export(v, v.Geometry.Size), v.ID)
	e.ReadOnly = metadata.Decide(callerOf(who, asked.Client), v.Access) == metadata.MayRead
	for _, open := range b.manager.Volumes() {
		if open.Info().ID == v.ID {
			e = beside(asked, e, open)
			if asked.Growing {
				open.LiftLimits(v.Geometry.Size)
			}
		}
	}
	return e, nil
}

// abandoned ends the gateway if it has met the service of another cluster at its start, as
// when a member had been started on a wrong folder, and is of no use to anybody.
func (b *backend) abandoned() {
	if b.client.Abandoned() && len(b.manager.Volumes()) == 0 {
		b.fail(block.Errorf(block.Unavailable, "the metadata service at all --metadata addresses belongs to another cluster than at the start of this gateway; it serves no volume, and ends to begin anew"))
	}
}

// callerOf is a client as the list of a volume may have it (C9); name is what it calls itself, or empty.
func callerOf(who nbd.Caller, name string) metadata.Caller {
	return metadata.Caller{Certificate: who.Certificate, Name: name, Local: who.Local, Role: who.Role}
}

// find asks the metadata service which volume has a name now. Who may not use it hears what he would hear if there
// were none.
func (b *backend) find(ctx context.Context, who nbd.Caller, name string) (metadata.Volume, greet.Name, error) {
	asked, err := greet.ParseName(name)
	if err != nil {
		return metadata.Volume{}, asked, err
	}
	if name = asked.Volume; name == "" {
		name = defaultVolume
	}
	if err := block.CheckName("volume", name); err != nil {
		return metadata.Volume{}, asked, block.Wrap(block.NotFound, err, "no such export")
	}
	v, err := b.client.Volume(ctx, name)
	if err != nil {
		b.abandoned()
	}
	client := callerOf(who, asked.Client)
	switch {
	case errors.Is(err, block.NotFound):
		err = b.missing(ctx, who, client, name)
	case err != nil:
	case metadata.Decide(client, v.Access) == metadata.NoRight:
		b.explain(who, client, v)
		err = b.missing(ctx, who, client, name)
	case v.Deleting:
		err = block.Errorf(block.NotFound, "volume %s is being deleted", name)
	}
	return v, asked, err
}

// explain tells the operator what a client must not know.
func (b *backend) explain(who nbd.Caller, client metadata.Caller, v metadata.Volume) {
	if !b.doubts.May() {
		return
	}
	if client.LacksCertificate(v.Access) { // allowing the bare name would let anybody claim it
		b.log.Warn("client refused: the volume's list requires a certificate for this name, and the client showed none",
			"client", who.Address, "name", client.String(), "volume", v.Name)
		return
	}
	name := cmp.Or(client.Entry(), "NAME")
	b.log.Warn("client refused: it is not on the volume's list", "client", who.Address, "name", client.String(), "volume", v.Name,
		"to_let_it_in", "sextant volume allow "+v.Name+" "+name)
}

// missing refuses a name that no volume has for a client, and names the one that was most likely meant.
func (b *backend) missing(ctx context.Context, who nbd.Caller, client metadata.Caller, name string) error {
	whose := ""
	if c := client.String(); c != "" {
		whose = " for client " + c
	}
	var names []string
	if all, err := b.List(ctx, who); err == nil {
		for _, e := range all {
			names = append(names, e.Name)
		}
	}
	return block.Errorf(block.NotFound, "no volume %s%s%s", name, whose, didYouMean(near(name, names)))
}

// Open opens the volume that has the name now, or joins its other clients (D13).
func (b *backend) Open(ctx context.Context, who nbd.Caller, name string) (nbd.Device, nbd.Export, error) {
	for try := 1; ; try++ {
		found, asked, err := b.find(ctx, who, name)
		if err != nil {
			return nil, nbd.Export{}, err
		}
		client := volume.Client{Name: asked.Client, Attachment: asked.Attachment, Patience: asked.Patience, Certificate: who.Certificate, Role: who.Role, Local: who.Local, Address: who.Address}
		if client.New = asked.Attachment == greet.NewAttachment; client.New {
			client.Attachment = ""
		}
		v, err := b.manager.AcquireAs(ctx, found.ID, found.Name, client)
		if errors.Is(err, block.NotFound) && try < openTries {
			continue // another volume may have the name by now
		}
		if err != nil {
			return nil, nbd.Export{}, err
		}
		guest, err := v.Meet(ctx, client)
		if err != nil {
			b.manager.Release(v)
			if errors.Is(err, block.Fenced) && try < openTries {
				continue // another gateway had it for a moment: it may be free again
			}
			if errors.Is(err, block.NotFound) { // it has lost its right just now
				err = b.missing(ctx, who, callerOf(who, asked.Client), found.Name)
			}
			return nil, nbd.Export{}, err
		}
		asked.Attachment = guest.Attachment
		e := beside(asked, seenBy(asked, export(v.Info(), v.Size()), found.ID), v)
		e.ReadOnly = guest.Right == metadata.MayRead
		return &device{v: v, h: guest.NewHandle(), manager: b.manager, guest: guest}, e, nil
	}
}

// device is a volume as one NBD connection sees it.
type device struct {
	v       *volume.Volume
	h       *volume.Handle
	manager *volume.Manager
	guest   *volume.Guest
}

// waiter is an NBD request as its volume sees it.
type waiter nbd.Request

func (w *waiter) Done(err error)          { (*nbd.Request)(w).CompleteLater(err) }
func (w *waiter) Flusher() volume.Flusher { return (*nbd.Request)(w).Conn() }
func (w *waiter) HungUp() bool            { return (*nbd.Request)(w).HungUp() }
func (w *waiter) Cut() bool               { return (*nbd.Request)(w).Cut() }

// carried is how much data a request brings or takes: that is what a limit of bandwidth counts.
func carried(r *nbd.Request) block.ByteCount {
	if r.Op == nbd.OpRead || r.Op == nbd.OpWrite {
		return r.Length
	}
	return 0
}

// Submit hands a request to the volume.
func (d *device) Submit(r *nbd.Request) {
	w := (*waiter)(r)
	if !d.h.Limit(carried(r), w) {
		return
	}
	switch r.Op {
	case nbd.OpRead:
		d.h.Read(r.Offset, r.Data, w)
	case nbd.OpWrite:
		d.h.Write(r.Offset, r.Data, w)
	case nbd.OpTrim:
		d.h.Trim(r.Offset, r.Length, w)
	case nbd.OpWriteZeroes:
		d.h.Zero(r.Offset, r.Length, r.NoHole, w)
	case nbd.OpBlockStatus:
		d.h.Map(r.Offset, r.Length, func(extents []volume.Extent) {
			for _, e := range extents {
				r.Extents = append(r.Extents, nbd.Extent(e))
			}
		}, w)
	case nbd.OpFlush, nbd.OpCache:
		d.h.Flush(w)
	}
}

// Size is what the volume has now.
func (d *device) Size() block.ByteCount { return d.v.Size() }

// Attend is given the client's machine.
func (d *device) Attend(p nbd.Peer) { d.guest.Watch(p) }

// Took counts what clients read and write.
func (d *device) Took(op nbd.Op, n block.ByteCount, took time.Duration, e nbd.Errno) {
	traffic := &d.v.Counters().Traffic
	if e != nbd.OK {
		n = 0
	}
	switch op {
	case nbd.OpRead:
		traffic.Reads.Count(n, took)
	case nbd.OpWrite:
		traffic.Writes.Count(n, took)
	}
}

// Kick sends off what was collected.
func (d *device) Kick() { d.h.Kick() }

// Close ends this connection's use of the volume.
func (d *device) Close() error {
	d.h.Kick()
	d.guest.Leave()
	d.manager.Release(d.v)
	return nil
}
