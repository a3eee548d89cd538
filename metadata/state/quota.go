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

// maxQuotas bounds the owners that have one.
const maxQuotas = metadata.MaxVolumes

// quota bounds what the volumes of an owner have together (rule H26); 0: not at all.
type quota struct {
	size    block.ByteCount
	volumes int
}

// quotas are those of all owners.
type quotas struct {
	bounds  map[metadata.Owner]quota // those that bound anything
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
		return block.Errorf(block.NoSpace, "%d owners have a quota, no more are supported", maxQuotas)
	}
	if qs.bounds[owner] = q; q == (quota{}) {
		delete(qs.bounds, owner)
	}
	return nil
}

// mayHave says whether the volumes of an owner may be larger by so much, and be so many more. Error kind:
// NoSpace.
func (qs *quotas) mayHave(owner metadata.Owner, size block.ByteCount, volumes int) error {
	q, bounded := qs.bounds[owner]
	if owner == "" || !bounded || mutant.On(mutant.QuotaUnasked) {
		return nil
	}
	has := qs.held()[owner]
	switch {
	case q.volumes > 0 && volumes > 0 && has.volumes+volumes > q.volumes:
		return block.Errorf(block.NoSpace, "owner %s has %d of %d volumes: %d more is refused (sextant quota set %s)", owner, has.volumes, q.volumes, volumes, owner)
	case q.size > 0 && size > 0 && has.size+size > q.size:
		most, unit := scale(q.size)
		more, unitOfMore := scale(size)
		return block.Errorf(block.NoSpace, "owner %s has %s of %s %s: %s %s more is refused (sextant quota set %s)",
			owner, number(has.size, most), number(q.size, most), unit, number(size, more), unitOfMore, owner)
	}
	return nil
}

// ReplacesLevel is the first level at which CreateVolume names the volume that the new one replaces.
const ReplacesLevel = 7

// charge returns the size and the number of volumes that a new volume is checked for.
// One that replaces a volume of the same owner is checked only for its growth, so that an
// owner at the quota can roll back. The replaced volume counts until it is deleted.
func charge(owner metadata.Owner, size block.ByteCount, replaced *Volume) (block.ByteCount, int) {
	if replaced == nil || replaced.gone() || replaced.owner != owner {
		return size, 1
	}
	return size - min(size, replaced.geometry.Size), 0
}

// held is what the volumes of each owner are together.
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

// scale is the unit that suits a size, and its name.
func scale(n block.ByteCount) (unit block.ByteCount, name string) {
	switch {
	case n >= block.TiB:
		return block.TiB, "TiB"
	case n >= block.GiB:
		return block.GiB, "GiB"
	}
	return block.MiB, "MiB"
}

// number is a size in a unit, with what matters behind the point.
func number(n, unit block.ByteCount) string {
	return strconv.FormatFloat(math.Round(100*float64(n)/float64(unit))/100, 'f', -1, 64)
}

// Quotas are the owners of volumes, and others who have a quota, by name.
func (qs *quotas) Quotas() []metadata.Quota {
	held := qs.held()
	owners := slices.Collect(maps.Keys(held))
	for o := range qs.bounds {
		if _, known := held[o]; !known {
			owners = append(owners, o)
		}
	}
	slices.Sort(owners)
	all := make([]metadata.Quota, 0, len(owners))
	for _, o := range owners {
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
