package state

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/setting"
)

// maxSettings limits the stored settings, including those that only other builds know.
const maxSettings = 256

// settings holds the numeric and text settings that operators have set. Invariant: neither map is
// changed in place.
type settings struct {
	values setting.Values
	texts  setting.Texts
}

// set stores settings that the leader has validated. This build may know different settings or
// ranges than the leader's, so set refuses only what exceeds the size limits.
func (s *settings) set(c *pb.SetSettings) error {
	values, texts := make(setting.Values), make(setting.Texts)
	maps.Copy(values, s.values)
	maps.Copy(texts, s.texts)
	for _, v := range c.GetSettings() {
		switch name := v.GetName(); {
		case len(name) > metadata.MaxText:
			return block.Errorf(block.Invalid, "the name of a setting has %d bytes, more than the limit of %d", len(name), metadata.MaxText)
		case len(v.GetText()) > setting.MaxWord:
			return block.Errorf(block.Invalid, "setting %s has %d bytes, more than the limit of %d", name, len(v.GetText()), setting.MaxWord)
		case v.GetStandard():
			delete(values, name)
			delete(texts, name)
		case v.GetText() != "":
			texts[name] = v.GetText()
		default:
			values[name] = setting.Value(v.GetValue())
		}
	}
	if n := len(values) + len(texts); n > maxSettings {
		return block.Errorf(block.Invalid, "there would be %d settings, more than the limit of %d", n, maxSettings)
	}
	s.values, s.texts = values, texts
	return nil
}

// Settings returns the current numeric settings. The map is never modified; a change replaces it.
func (s *settings) Settings() setting.Values { return s.values }

// Texts returns the text settings that were set. The map is never modified; a change replaces it.
func (s *settings) Texts() setting.Texts { return s.texts }

func (s *settings) records() *pb.SetSettings {
	records := &pb.SetSettings{}
	for _, name := range slices.Sorted(maps.Keys(s.values)) {
		records.Settings = append(records.Settings, &pb.SettingValue{Name: name, Value: uint64(s.values[name])})
	}
	for _, name := range slices.Sorted(maps.Keys(s.texts)) {
		records.Settings = append(records.Settings, &pb.SettingValue{Name: name, Text: s.texts[name]})
	}
	return records
}

const (
	// eventBytes limits each text of an event, and eventsPerRecord limits the events in one
	// snapshot record.
	eventBytes      = 256
	eventsPerRecord = 1024
)

// noteEvents appends events to the history, and drops the oldest ones beyond the configured number.
func (s *State) noteEvents(events []*pb.Event) {
	for _, e := range events {
		if len(e.GetSubject()) <= eventBytes && len(e.GetWhat()) <= eventBytes && len(e.GetCode()) <= eventBytes {
			s.events = append(s.events, metadata.EventFromPB(e))
		}
	}
	if more := len(s.events) - int(s.values.Of(setting.KeepEvents)); more > 0 {
		s.events = slices.Delete(s.events, 0, more)
	}
}

// withLegacyEvents returns a copy of c whose events have no codes, as older Raft members expect.
func withLegacyEvents(c *pb.Command) *pb.Command {
	c = proto.CloneOf(c)
	for _, e := range slices.Concat([]*pb.Event{c.GetEvent()}, c.GetNoteEvents().GetEvents(), c.GetSetSettings().GetEvents()) {
		if e != nil {
			e.What, e.Code = metadata.EventFromPB(e).Legacy().What, ""
		}
	}
	return c
}

func (s *State) setSettings(c *pb.SetSettings) error {
	before := s.texts[setting.Backup.Name]
	if err := s.set(c); err != nil {
		return err
	}
	s.noteEvents(c.GetEvents())
	now := s.texts[setting.Backup.Name]
	s.stores = now != ""
	for _, v := range s.volumes.byID {
		v.noteStored(before != "" && now != before)
	}
	s.configureLedger(c)
	return nil
}

// Events returns the event history, oldest first.
func (s *State) Events() []metadata.Event { return slices.Clone(s.events) }
