package format

import (
	"bytes"
	"encoding/hex"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/sextantdisk/sextant/internal/block"
)

// dump formats the non-zero 16-byte rows of p, in the form that the tests below pin.
func dump(p []byte) string {
	var b strings.Builder
	for at := 0; at < len(p); at += 16 {
		if row := p[at : at+16]; !AllZero(row) {
			b.WriteString(strconv.FormatInt(int64(at), 16) + " " + hex.EncodeToString(row) + "\n")
		}
	}
	return b.String()
}

func TestFileHeaderBytesArePinned(t *testing.T) {
	for version, sum := range map[uint32]string{1: "01000000b758751f", 2: "02000000df8a909d", 3: "03000000a816681f", 4: "04000000fe58b79d", Version: "0500000089c44f1f"} {
		pinnedHeader(t, version, sum)
	}
}

func pinnedHeader(t *testing.T, version uint32, sum string) {
	t.Helper()
	h := FileHeader{
		Version: version,
		Disk:    block.DiskID{0: 0x11, 15: 0x22}, Seq: 0x1a, Kind: Hot, PrevSeq: 0x19, PrevValid: 0x33,
		Nonce: 0x0102030405060708, FirstBatch: 0x99, Pages: 0x10000, prevFooter: 0,
	}
	p := make([]byte, PageSize)
	h.Encode(p)
	want := "0 5358544c4f470d0a" + sum + `
10 11000000000000000000000000000022
20 1a000000010000001900000033000000
30 08070605040302019900000000000000
40 00000100000000000000000000000000
`
	if got := dump(p); got != want {
		t.Fatalf("the format changed; it may only with a new version\n got\n%s\nwant\n%s", got, want)
	}
	back, err := DecodeFileHeader(p)
	must(t, err)
	if back != h {
		t.Fatalf("decoded %+v, encoded %+v", back, h)
	}
}

func TestFileHeaderErrorsAreSeparate(t *testing.T) {
	h := FileHeader{Version: Version, Disk: diskA, Seq: 1, Kind: Hot, Pages: 16}
	page := func(change func(p []byte), sum bool) error {
		p := make([]byte, PageSize)
		h.Encode(p)
		change(p)
		if sum {
			s := SumWithout(p, 12)
			p[12], p[13], p[14], p[15] = byte(s), byte(s>>8), byte(s>>16), byte(s>>24)
		}
		_, err := DecodeFileHeader(p)
		return err
	}
	wantKind(t, page(func(p []byte) { p[0]++ }, true), block.Corrupt)
	wantKind(t, page(func(p []byte) { p[8]++ }, true), block.Version)
	wantKind(t, page(func(p []byte) { p[8]++ }, false), block.Corrupt) // a flipped bit is not a newer version
	wantKind(t, page(func(p []byte) { p[4000]++ }, false), block.Corrupt)
	must(t, page(func(p []byte) { p[37] = 1 }, true))
	wantKind(t, page(func(p []byte) { p[37] = 2 }, true), block.Corrupt)
	wantKind(t, page(func(p []byte) { p[8], p[37] = EncryptedVersion, 1 }, true), block.Corrupt)
	wantKind(t, page(func(p []byte) { p[40] = 9 }, true), block.Corrupt) // its predecessor has a higher number
}

// encryptedFrame returns a frame with each record type that can be encrypted, and one unencrypted
// record.
func encryptedFrame() *Frame {
	f := &Frame{BatchHeader: BatchHeader{Nonce: 7, File: 3, Page: 2, Seq: 5, PrevPage: 0}}
	f.Recs = []Descriptor{
		{Seg: 1, Block: 10, LSN: lsn(1, 1), Prev: 0, Count: 2, Type: TypeWrite, Encrypted: true},
		{Seg: 2, Block: 11, LSN: lsn(1, 1), Prev: 0, Count: 1, Type: TypeWrite},
		{Seg: 1, Block: 10, LSN: lsn(1, 1), Count: 1, Type: TypeReloc, Source: Location{3, 4, LocEncrypted}, Encrypted: true},
		{Seg: 1, Block: 12, LSN: lsn(1, 1), Prev: lsn(1, 2), Count: 1, Type: TypeCopy, Encrypted: true},
		{Seg: 1, Block: 13, LSN: lsn(1, 1), Prev: lsn(1, 2), Count: 1, Type: TypeCopy, Flags: FlagHole},
	}
	f.Sums = []block.Sum{0xa1, 0xa2, 0xb1, 0xc1, 0xd1}
	for i := range byte(4) {
		f.Seals = append(f.Seals, block.CipherMeta{0: 0xe0 + i, block.NonceSize: 0xf0 + i, block.CipherMetaSize - 1: i})
	}
	finish(f)
	return f
}

// sampleFrame returns a frame with a record of each type.
func sampleFrame() *Frame {
	f := &Frame{BatchHeader: BatchHeader{Nonce: 7, File: 3, Page: 2, Seq: 5, PrevPage: 0}}
	f.Recs = []Descriptor{
		{Seg: 1, Block: 10, LSN: lsn(1, 1), Prev: 0, Count: 2, Type: TypeWrite},
		{Seg: 1, Block: 0, LSN: lsn(1, 2), Prev: lsn(1, 1), Count: 1 << 21, Type: TypeZero},
		{Seg: 1, Block: 9, LSN: lsn(1, 3), Prev: lsn(1, 2), Count: 100, Type: TypeTrim},
		{Seg: 1, LSN: lsn(2, 1), Prev: lsn(1, 3), Type: TypeEpochOpen},
		{Seg: 1, Block: 2, Type: TypePromise},
		{Seg: 2, Block: 2, Count: 1, Type: TypeConfig, Flags: FlagCreated},
		{Seg: 1, Block: 2, LSN: lsn(1, 1), Prev: lsn(2, 1), Type: TypeStatus, Flags: FlagDamaged},
		{Seg: 1, Block: 10, LSN: lsn(1, 1), Count: 1, Type: TypeReloc, Source: Location{3, 4, LocData}},
		{Seg: 2, Type: TypeDrop},
		{Type: TypeFree, Block: 0x1a},
		{Type: TypeSyncMark},
	}
	f.Sums = []block.Sum{0xa1, 0xa2, 0xc1, 0xd1}
	finish(f)
	return f
}

// finish sets the length fields of a hand-built frame.
func finish(f *Frame) {
	f.Used, f.PayloadPages = BatchHeaderSize, 0
	for i := range f.Recs {
		f.Used += f.Recs[i].Size()
		f.PayloadPages += PageNo(f.Recs[i].Payload())
	}
	f.Records = len(f.Recs)
	f.HeaderPages = (f.Used + PageSize - 1) / PageSize
}

func encoded(f *Frame) []byte {
	p := make([]byte, f.HeaderPages*PageSize)
	f.encode(p)
	return p
}

func (f *Frame) id() FrameID { return FrameID{File: f.File, Nonce: f.Nonce, Page: f.Page} }

func TestBatchBytesArePinned(t *testing.T) {
	pinned(t, "batch.golden", encoded(sampleFrame()))
	pinned(t, "encrypted.golden", encoded(encryptedFrame()))
}

// The footer format is pinned, both without and with the map for encrypted blocks.
func TestFooterBytesArePinned(t *testing.T) {
	f := encryptedFrame()
	h := FileHeader{Disk: diskA, Seq: f.File, Kind: Hot, Nonce: f.Nonce, Pages: 64}
	for name, version := range map[string]uint32{"footer.golden": PlainVersion, "footer-map.golden": Version} {
		h.Version = version
		foot := Footer{End: f.End(), Batches: 1, Body: encoded(f)[:f.Used]}
		p := make([]byte, h.FooterRoom(len(foot.Body))*PageSize)
		foot.Encode(p, &h)
		pinned(t, name, p[PageSize:])
		back, ok := DecodeTrailer(p[len(p)-PageSize:], &h)
		back.Body = p[:back.Length]
		if !ok || !back.LeadsTo(&h) || back.End != foot.End {
			t.Fatalf("%s: decoded %+v", name, back)
		}
	}
}

// pinned compares p with a golden file.
func pinned(t *testing.T, name string, p []byte) {
	t.Helper()
	golden := filepath.Join("testdata", name)
	if os.Getenv("SEXTANT_UPDATE_GOLDEN") != "" {
		must(t, os.WriteFile(golden, []byte(dump(p)), 0o644))
	}
	b, err := os.ReadFile(golden)
	must(t, err)
	if got := dump(p); got != string(b) {
		t.Fatalf("the format changed; it may only with a new version\n got\n%s\nwant\n%s", got, b)
	}
}

func TestBatchRoundTrip(t *testing.T) {
	var g Frame // reused for both frames
	for _, f := range []*Frame{encryptedFrame(), sampleFrame()} {
		if st := g.Decode(encoded(f), f.id()); st != FrameGood {
			t.Fatalf("decoded as state %d", st)
		}
		f.Seals = append([]block.CipherMeta{}, f.Seals...)
		if !reflect.DeepEqual(*f, g) {
			t.Fatalf("decoded\n%+v\nencoded\n%+v", g, *f)
		}
	}
}

func TestCipherMetadataOfABatch(t *testing.T) {
	f := encryptedFrame()
	first := f.Page + PageNo(f.HeaderPages)
	for _, c := range []struct{ at, n, seal int }{{0, 2, 0}, {1, 1, 1}, {3, 2, 2}, {4, 1, 3}, {2, 1, -1}, {1, 3, -1}, {4, 2, -1}} {
		got := make([]block.CipherMeta, c.n)
		ok := f.SealsOf(first+PageNo(c.at), got)
		if ok != (c.seal >= 0) || ok && !reflect.DeepEqual(got, f.Seals[c.seal:c.seal+c.n]) {
			t.Errorf("cipher metadata of %d blocks from %d on: %x, %v", c.n, c.at, got, ok)
		}
	}
}

func TestBatchWithManyHeaderPages(t *testing.T) {
	f := &Frame{BatchHeader: BatchHeader{Nonce: 7, File: 3, Page: 2, Seq: 5}}
	for i := range 500 {
		f.Recs = append(f.Recs, Descriptor{Seg: 1, Block: uint32(i), LSN: lsn(1, block.Seq(i+1)), Prev: lsn(1, block.Seq(i)), Count: 1, Type: TypeWrite})
		f.Sums = append(f.Sums, block.Sum(i))
	}
	finish(f)
	p := encoded(f)
	var g Frame
	if st := g.Decode(p[:PageSize], f.id()); st != FrameShort || g.HeaderPages != 5 {
		t.Fatalf("one page of five is state %d, %d pages", st, g.HeaderPages)
	}
	if st := g.Decode(p, f.id()); st != FrameGood || !reflect.DeepEqual(*f, g) {
		t.Fatalf("state %d", st)
	}
}

// TestStaleFrameNeverMatches checks that a frame is valid only in its file's current use, and at
// its own position. The checksum covers the FileSeq and the offset.
func TestStaleFrameNeverMatches(t *testing.T) {
	f := sampleFrame()
	p := encoded(f)
	for name, id := range map[string]FrameID{
		"another file's": {4, f.Nonce, f.Page}, "misplaced": {f.File, f.Nonce, f.Page + 1},
	} {
		var g Frame
		if st := g.Decode(p, id); st != FrameNone { // nor may it count as the start of a frame
			t.Errorf("%s frame is state %d", name, st)
		}
	}
	var g Frame
	if st := g.Decode(p, FrameID{f.File, f.Nonce + 1, f.Page}); st != FrameNone {
		t.Errorf("a stale frame is state %d", st)
	}
}

func TestEveryFlippedBitOfAHeaderIsSeen(t *testing.T) {
	f := sampleFrame()
	p := encoded(f)
	for bit := 0; bit < 8*len(p); bit += 5 {
		p[bit/8] ^= 1 << (bit % 8)
		var g Frame
		if st := g.Decode(p, f.id()); st == FrameGood {
			t.Fatalf("bit %d flipped and not seen", bit)
		}
		p[bit/8] ^= 1 << (bit % 8)
	}
}

// FuzzBatchDecode checks that the decoder never panics, and accepts exactly what the encoder
// writes. It fixes up the checksum, so that the fuzzer gets past it.
func FuzzBatchDecode(f *testing.F) {
	s := sampleFrame()
	f.Add(encoded(s)[:512])
	f.Add(encoded(s)[:64])
	f.Add(encoded(encryptedFrame())[:512])
	f.Add([]byte(BatchMagic))
	f.Fuzz(func(t *testing.T, data []byte) {
		if len(data) > MaxHeaderPages*PageSize {
			return
		}
		p := make([]byte, (len(data)+PageSize-1)/PageSize*PageSize)
		copy(p, data)
		id := FrameID{File: 3, Nonce: 7, Page: 2}
		var g Frame
		check := func() {
			if st := g.Decode(p, id); st != FrameGood {
				return
			}
			q := make([]byte, g.HeaderPages*PageSize)
			g.encode(q)
			if !bytes.Equal(q, p[:len(q)]) {
				t.Fatalf("accepted\n%s\nbut encodes as\n%s", dump(p[:len(q)]), dump(q))
			}
		}
		check()
		if len(p) == 0 {
			return
		}
		h := min(max(int(p[32])|int(p[33])<<8, 1)*PageSize, len(p))
		sum := SumWithout(p[:h], 4)
		p[4], p[5], p[6], p[7] = byte(sum), byte(sum>>8), byte(sum>>16), byte(sum>>24)
		check()
	})
}

// FuzzFileHeader is like FuzzBatchDecode, for file headers.
func FuzzFileHeader(f *testing.F) {
	h := FileHeader{Disk: diskA, Seq: 2, Kind: Hot, PrevSeq: 1, PrevValid: 9, Nonce: 5, FirstBatch: 3, Pages: 64}
	p := make([]byte, PageSize)
	h.Encode(p)
	f.Add(p[:128])
	f.Fuzz(func(t *testing.T, data []byte) {
		p := make([]byte, PageSize)
		copy(p, data)
		sum := SumWithout(p, 12)
		p[12], p[13], p[14], p[15] = byte(sum), byte(sum>>8), byte(sum>>16), byte(sum>>24)
		got, err := DecodeFileHeader(p)
		if err != nil {
			return
		}
		q := make([]byte, PageSize)
		got.Encode(q)
		if !bytes.Equal(p, q) {
			t.Fatalf("accepted\n%s\nbut encodes as\n%s", dump(p), dump(q))
		}
	})
}

// FuzzConfig is like FuzzBatchDecode, for segment configurations.
func FuzzConfig(f *testing.F) {
	encode := func(id block.SegmentID, config []byte) []byte {
		p := make([]byte, ConfigPages(config)*PageSize)
		EncodeConfig(p, id, config)
		return p
	}
	f.Add(encode(block.SegmentID{1}, []byte("configuration"))[:64])
	f.Fuzz(func(t *testing.T, data []byte) {
		id, config, ok := DecodeConfig(data)
		if !ok {
			return
		}
		if id2, config2, ok := DecodeConfig(encode(id, config)); !ok || id2 != id || !bytes.Equal(config, config2) {
			t.Fatalf("%v %q became %v %q", id, config, id2, config2)
		}
	})
}

func TestT14DecisionTableHasOneRowForEachEnding(t *testing.T) {
	for bits := range 32 {
		e := Ending{Sealed: bits&1 != 0, AtEnd: bits&2 != 0, Begun: bits&4 != 0, Later: bits&8 != 0, Whole: bits&16 != 0}
		var rows []string
		for _, r := range rules {
			if r.match(e) {
				rows = append(rows, r.name)
			}
		}
		if len(rows) != 1 || e.Decide() == unreachable {
			t.Errorf("%+v matches %q", e, rows)
		}
	}
}

func TestNamesAreReadStrictly(t *testing.T) {
	if n, ok := ParseName(LogPrefix, LogName(0x1a)); !ok || n != 0x1a {
		t.Fatalf("own name read as %d, %v", n, ok)
	}
	for _, name := range []string{"log-1", "log-0000001A", "log-0000001g", "log-00000001.bak", "spare-00000001", "log-+0000001"} {
		if _, ok := ParseName(LogPrefix, name); ok {
			t.Errorf("%q passed for a log file", name)
		}
	}
}

// The footer decoder rejects bad input without panicking.
func FuzzFooter(f *testing.F) {
	h := FileHeader{Disk: diskA, Seq: 3, Kind: Hot, Nonce: 9, Pages: 2048}
	for _, h.Version = range []uint32{PlainVersion, Version} {
		p := make([]byte, h.FooterRoom(64)*PageSize)
		(&Footer{End: 10, Batches: 1, Body: make([]byte, 64)}).Encode(p, &h)
		f.Add(p[len(p)-PageSize:], make([]byte, 64))
	}
	f.Fuzz(func(t *testing.T, p, body []byte) {
		if len(p) == PageSize {
			sum := SumWithout(p, 8)
			p[8], p[9], p[10], p[11] = byte(sum), byte(sum>>8), byte(sum>>16), byte(sum>>24)
		}
		tr, _ := DecodeTrailer(p, &h)
		tr.Body = body
		_ = tr.LeadsTo(&h)
		var fr Frame
		for len(body) > 0 {
			var st FrameState
			if body, st = fr.DecodeFooter(body, &h); st != FrameGood {
				return
			}
		}
	})
}

var diskA = block.DiskID{1: 0xa}

func lsn(e block.VolumeEpoch, s block.Seq) block.LSN { return block.MakeLSN(e, s) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantKind(t testing.TB, err error, k block.Kind) {
	t.Helper()
	if block.KindOf(err) != k || err == nil {
		t.Fatalf("got error %v (%v), want kind %v", err, block.KindOf(err), k)
	}
}

// encode writes f's header pages to p, which must be zeroed and as long as the header. It is the
// inverse of Decode. The append path builds its frames incrementally instead.
func (f *Frame) encode(p []byte) {
	rest := p[BatchHeaderSize:]
	for _, r := range f.Each() {
		rest = r.Desc.Encode(rest, r.Sums, r.Seals)
	}
	f.BatchHeader.Encode(p)
}
