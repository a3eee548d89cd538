package logstore

import (
	"fmt"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/logstore/format"
)

// SpaceLevel says how full a store is, by its live bytes: dead ones come back
// by cleaning. Where Config.IndexLimit is set the memory of the indexes counts alike.
// Levels ascend.
type SpaceLevel uint8

// The levels of a store.
const (
	// SpaceOK: all goes.
	SpaceOK SpaceLevel = iota
	// SpaceNoSegments: from 75 % live on (PlaceUpTo) no new segment is made, so that
	// those that are there can grow.
	SpaceNoSegments
	// SpaceWarn: from 80 % live on cleaning costs more than the writes that
	// it makes room for; the operator is to be told.
	SpaceWarn
	// SpaceFull: from 90 % live on clients' writes are to be refused by who
	// takes them in. The log takes them still, as long as there are files
	// beyond the reserve: what was numbered before the refusal must find
	// room, since the trims that give space back are chained behind it.
	SpaceFull
)

var spaceLevelNames = [...]string{"ok", "no-new-segments", "warn", "full"}

func (l SpaceLevel) String() string {
	if int(l) < len(spaceLevelNames) {
		return spaceLevelNames[l]
	}
	return fmt.Sprintf("level-%d", uint8(l))
}

// spaceLimits are from how many percent of live bytes on a level holds.
type spaceLimits [SpaceFull + 1]block.ByteCount

// limitsOf are the limits of a store that was told to take new segments up to so many
// percent; 0: it was not. It never refuses any below 75 %, for those that were placed before
// a lower figure was told, and always does from where the operator is warned.
func limitsOf(segments uint32) spaceLimits {
	l := spaceLimits{SpaceNoSegments: 75, SpaceWarn: 80, SpaceFull: 90}
	l[SpaceNoSegments] = min(max(block.ByteCount(segments), l[SpaceNoSegments]), l[SpaceWarn])
	return l
}

// PlaceUpTo tells the store up to how many percent of live bytes it is to take new
// segments.
func (s *Store) PlaceUpTo(percent int) { s.placeUpTo.Store(uint32(max(0, min(percent, 100)))) }

// spaceSlack is by how many percent the live bytes must fall below a limit
// before its level is left, so that a store at a limit does not flicker.
const spaceSlack = 1

// Space is where a store's bytes are. Live, Dead, Reserved and Free make
// Capacity together, unless files of a former, larger capacity exceed it.
type Space struct {
	// Capacity is what log files may take: the setting, or less if the file
	// system has less.
	Capacity block.ByteCount
	// Live is in blocks that can still be read.
	Live block.ByteCount
	// Dead is in what was written and counts no more, headers included.
	Dead block.ByteCount
	// Reserved is kept for the cleaner and for records without payload: the
	// reserve, and the file that cleaning fills.
	Reserved block.ByteCount
	// Free can be written without cleaning.
	Free block.ByteCount
	// Room: records with payload may take another log file. Free does not tell: it counts the unused ends of files.
	Room  bool
	Level SpaceLevel
	// PlaceUpTo is up to how many percent of live bytes new segments are taken.
	PlaceUpTo int
	// IndexLimit is Config.IndexLimit. Crowded: Level is so high for the memory of the
	// index, not for the bytes on the disk.
	IndexLimit block.ByteCount
	Crowded    bool
}

// A small store is full earlier: blocks that are written again need some files that
// live bytes leave, else cleaning cannot keep up. Stores of some 35 files and more have
// them at 90 %.
const (
	fullSlack  = 3  // files
	fullLowest = 85 // percent, however few files there are
)

// bytes is from how many live bytes on a store is at level l, with files of such a length.
func (s *spaceLimits) bytes(l SpaceLevel, usable, file block.ByteCount) block.ByteCount {
	limit := usable * s[l] / 100
	if l == SpaceFull {
		limit = min(limit, max(usable-min(usable, fullSlack*file), usable*fullLowest/100))
	}
	return limit
}

// levelOf is the level of s, if it was that before, with files of such a length.
func (s *Space) levelOf(was SpaceLevel, file block.ByteCount, limits spaceLimits) SpaceLevel {
	usable := s.Capacity - min(s.Capacity, s.Reserved)
	for l := SpaceFull; l > SpaceOK; l-- {
		limit := limits.bytes(l, usable, file)
		if l <= was {
			limit -= min(limit, usable*spaceSlack/100)
		}
		if usable == 0 || s.Live >= limit {
			return l
		}
	}
	return SpaceOK
}

// crowd raises the level of s to that of the memory that the indexes take, if the store
// was at a level before. Blocks that are written again take no more of it, and what is
// trimmed gives it back.
func (s *Space) crowd(was SpaceLevel, index, limit block.ByteCount, limits spaceLimits) {
	s.IndexLimit = limit
	for l := SpaceFull; limit > 0 && l > s.Level; l-- {
		percent := limits[l]
		if l <= was {
			percent -= spaceSlack
		}
		if index >= limit/100*percent {
			s.Level, s.Crowded = l, true
		}
	}
}

// taker is who asks for a log file.
type taker uint8

const (
	takeClient  taker = iota // records with payload
	takeCleaner              // what cleaning moves
	takeControl              // records without payload, configurations
)

const (
	// reserveFiles is how many files only the cleaner and control records
	// may take, on a disk of many files.
	reserveFiles = 4
	// reserveShare is which part of a disk of few files the reserve takes
	// at most.
	reserveShare = 8
)

// reserveOf is how many of a store's files are reserved.
func reserveOf(files int) int { return min(reserveFiles, files/reserveShare) }

// mayTake decides whether a file may be taken when that many are free: clients
// leave the reserve alone, the cleaner leaves a quarter of it to control
// records, without which a full disk could be neither fenced nor trimmed.
func (t taker) mayTake(free, reserve int) bool {
	switch t {
	case takeClient:
		return free > reserve
	case takeCleaner:
		return free > (reserve+3)/4
	}
	return free > 0
}

// figures are what a Space is computed from.
type figures struct {
	capacity block.ByteCount
	fileSize block.ByteCount
	written  block.ByteCount // of log files, up to the end of each
	live     block.ByteCount
	limits   spaceLimits
}

// space says where the bytes of a store are.
func (f figures) space(was SpaceLevel) Space {
	s := Space{Capacity: f.capacity, Live: f.live, Dead: f.written - min(f.written, f.live), PlaceUpTo: int(f.limits[SpaceNoSegments])}
	if n := reserveOf(int(f.capacity / f.fileSize)); n > 0 {
		s.Reserved = block.ByteCount(n+1) * f.fileSize // and the open file of the cold log
	}
	used := s.Live + s.Dead + s.Reserved
	s.Free = s.Capacity - min(s.Capacity, used)
	s.Level = s.levelOf(was, f.fileSize, f.limits)
	return s
}

// FileSize is the length of new log files.
func (s *Store) FileSize() block.ByteCount { return s.cfg.FileSize }

// Space tells where the bytes of the store are, and how full it is. It takes
// some microseconds, more if there are many files.
func (s *Store) Space() Space {
	f := figures{fileSize: s.cfg.FileSize, live: block.ByteCount(s.ledger.total.Load()) * block.Size, limits: limitsOf(s.placeUpTo.Load())}
	for _, file := range s.files.Load().all {
		f.written += format.PageNo(file.end.Load()).Bytes()
	}
	f.capacity = s.allocator.limit()
	was := SpaceLevel(s.level.Load())
	sp := f.space(was)
	sp.Room = takeClient.mayTake(s.allocator.room())
	_, memory := s.IndexMemory()
	sp.crowd(was, memory, s.cfg.IndexLimit, f.limits)
	s.level.Store(uint32(sp.Level))
	return sp
}
