package state

import (
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/mutant"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// maxQuotas limits the owners that have a quota.
const maxQuotas = metadata.MaxVolumes

// quota limits the total size and the number of an owner's volumes (rule H26). A limit of 0 means
// unlimited.
type quota struct {
	size    block.ByteCount
	volumes int
}

type quotas struct {
	bounds  map[metadata.Owner]quota // only those that set a limit
	volumes map[block.VolumeID]*Volume
}

func (qs *quotas) setQuota(c *pb.SetQuota) error {
	owner := metadata.Owner(c.GetOwner())
	if err := block.CheckName("owner", c.GetOwner()); err != nil {
		return err
	}
	q := qs.bounds[owner]
	if c.Size != nil {
		q.size = block.ByteCount(c.GetSize())
	}
	if c.Volumes != nil {
		q.volumes = int(c.GetVolumes())
	}
	if _, known := qs.bounds[owner]; !known && len(qs.bounds) >= maxQuotas {
		return block.Errorf(block.NoSpace, "the cluster has reached its limit of %d quotas", maxQuotas)
	}
	if qs.bounds[owner] = q; q == (quota{}) {
		delete(qs.bounds, owner)
	}
	return nil
}

// checkQuota checks that an owner's quota allows the given additional size and number of volumes.
// Error kind: NoSpace.
func (qs *quotas) checkQuota(owner metadata.Owner, size block.ByteCount, volumes int) error {
	q, bounded := qs.bounds[owner]
	if owner == "" || !bounded || mutant.On(mutant.QuotaUnchecked) {
		return nil
	}
	has := qs.held()[owner]
	switch {
	case q.volumes > 0 && volumes > 0 && has.volumes+volumes > q.volumes:
		return block.Errorf(block.NoSpace, "owner %s has %d of %d volumes: %d more would exceed the quota (sextant quota set %s)",
			owner, has.volumes, q.volumes, volumes, owner)
	case q.size > 0 && size > 0 && has.size+size > q.size:
		most, unit := scale(q.size)
		more, unitOfMore := scale(size)
		return block.Errorf(block.NoSpace, "owner %s has %s of %s %s: %s %s more would exceed the quota (sextant quota set %s)",
			owner, number(has.size, most), number(q.size, most), unit, number(size, more), unitOfMore, owner)
	}
	return nil
}

// ReplacesLevel is the first cluster version at which CreateVolume names the volume that the new
// one replaces.
const ReplacesLevel = 7

// charge returns the size and the number of volumes to check against the owner's quota for a new
// volume. A volume that replaces another of the same owner is charged only for the extra size, so
// that an owner at the quota can roll back. The replaced volume counts against the quota until it
// is deleted.
func charge(owner metadata.Owner, size block.ByteCount, replaced *Volume) (block.ByteCount, int) {
	if replaced == nil || replaced.gone() || replaced.owner != owner {
		return size, 1
	}
	return size - min(size, replaced.geometry.Size), 0
}

// held returns the total size and the number of each owner's volumes.
func (qs *quotas) held() map[metadata.Owner]quota {
	all := make(map[metadata.Owner]quota)
	for _, v := range qs.volumes {
		if v.owner != "" && !v.gone() {
			q := all[v.owner]
			all[v.owner] = quota{q.size + v.geometry.Size, q.volumes + 1}
		}
	}
	return all
}

// scale returns a suitable unit for printing a size, and the unit's name.
func scale(n block.ByteCount) (unit block.ByteCount, name string) {
	switch {
	case n >= block.TiB:
		return block.TiB, "TiB"
	case n >= block.GiB:
		return block.GiB, "GiB"
	}
	return block.MiB, "MiB"
}

// number formats a size in the given unit, with at most two decimals.
func number(n, unit block.ByteCount) string {
	return strconv.FormatFloat(math.Round(100*float64(n)/float64(unit))/100, 'f', -1, 64)
}

// Quotas returns an entry for each owner that has volumes or a quota, sorted by name.
func (qs *quotas) Quotas() []metadata.Quota {
	held := qs.held()
	for o := range qs.bounds {
		if _, known := held[o]; !known {
			held[o] = quota{}
		}
	}
	all := make([]metadata.Quota, 0, len(held))
	for _, o := range slices.Sorted(maps.Keys(held)) {
		q, has := qs.bounds[o], held[o]
		all = append(all, metadata.Quota{Owner: o, Size: q.size, Volumes: q.volumes, HasSize: has.size, HasVolumes: has.volumes})
	}
	return all
}

func (qs *quotas) records() (records []*pb.SetQuota) {
	for _, o := range slices.Sorted(maps.Keys(qs.bounds)) {
		size, volumes := uint64(qs.bounds[o].size), uint32(qs.bounds[o].volumes)
		records = append(records, &pb.SetQuota{Owner: string(o), Size: &size, Volumes: &volumes})
	}
	return records
}
