package bench

import (
	"bytes"
	"compress/gzip"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/sextantdisk/sextant/internal/block"
)

// profile is a CPU profile.
type profile []sample

// sample is the CPU time that was spent in one call stack.
type sample struct {
	functions []string
	cpu       time.Duration
}

// within returns the CPU time spent in a function and its callees, or all time if function is "".
func (p profile) within(function string) (sum time.Duration) {
	for _, s := range p {
		if function == "" || slices.Contains(s.functions, function) {
			sum += s.cpu
		}
	}
	return sum
}

// Field numbers of pprof's profile.proto.
const (
	profileSamples   = 2
	profileLocations = 4
	profileFunctions = 5
	profileStrings   = 6
	sampleLocations  = 1
	sampleValues     = 2 // in a CPU profile, the number of samples and then nanoseconds
	locationID       = 1
	locationLines    = 4 // several, if functions were inlined
	lineFunction     = 1
	functionID       = 1
	functionName     = 2
)

// parseProfile parses a compressed CPU profile from /debug/pprof/profile. Error kind: Corrupt.
func parseProfile(compressed []byte) (profile, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, block.Wrap(block.Corrupt, err, "decompressing a profile")
	}
	data, err := io.ReadAll(r)
	if err != nil {
		return nil, block.Wrap(block.Corrupt, err, "decompressing a profile")
	}
	var d protoDecoder
	texts := d.field(data, profileStrings)
	names := map[uint64]string{}
	for _, f := range d.field(data, profileFunctions) {
		if i := d.last(f, functionName); i < uint64(len(texts)) {
			names[d.last(f, functionID)] = string(texts[i])
		}
	}
	functionsAt := map[uint64][]string{}
	for _, l := range d.field(data, profileLocations) {
		id := d.last(l, locationID)
		for _, line := range d.field(l, locationLines) {
			functionsAt[id] = append(functionsAt[id], names[d.last(line, lineFunction)])
		}
	}
	var p profile
	for _, message := range d.field(data, profileSamples) {
		s := sample{cpu: time.Duration(d.last(message, sampleValues))}
		for _, id := range d.numbers(message, sampleLocations) {
			s.functions = append(s.functions, functionsAt[id]...)
		}
		p = append(p, s)
	}
	if d.err != nil {
		return nil, block.Wrap(block.Corrupt, d.err, "parsing a profile")
	}
	return p, nil
}

// protoDecoder reads protobuf messages without a schema, and remembers whether one was malformed.
type protoDecoder struct{ err error }

// field returns the contents of each occurrence of a field in a message.
func (d *protoDecoder) field(message []byte, want protowire.Number) (all [][]byte) {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeField(message)
		if n < 0 {
			d.err = protowire.ParseError(n)
			return nil
		}
		if number == want {
			_, _, tag := protowire.ConsumeTag(message)
			value := message[tag:n]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			all = append(all, value)
		}
		message = message[n:]
	}
	return all
}

// numbers returns the values of an integer field, whether it is packed or not.
func (d *protoDecoder) numbers(message []byte, want protowire.Number) (all []uint64) {
	for _, b := range d.field(message, want) {
		for len(b) > 0 {
			v, n := protowire.ConsumeVarint(b)
			if n < 0 {
				d.err = protowire.ParseError(n)
				return nil
			}
			all, b = append(all, v), b[n:]
		}
	}
	return all
}

// last returns the last value of an integer field, or 0 if it has none.
func (d *protoDecoder) last(message []byte, want protowire.Number) uint64 {
	if all := d.numbers(message, want); len(all) > 0 {
		return all[len(all)-1]
	}
	return 0
}
