package backuptest

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sextantdisk/sextant/internal/backup/client"
	"github.com/sextantdisk/sextant/internal/backup/record"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/internal/metadata/standalone"
	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/metadata"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
	"github.com/sextantdisk/sextant/metadata/state"
	"github.com/sextantdisk/sextant/s3sync/objstore"
	"github.com/sextantdisk/sextant/s3sync/objstore/memstore"
	"github.com/sextantdisk/sextant/s3sync/view"
)

// Store is a store in memory that has an address.
type Store struct {
	*memstore.Store
	Address string
}

// NewStore returns an empty store. Its address is a bucket with the given name.
func NewStore(name string) *Store { return &Store{memstore.New(), "s3://" + name + "/backup"} }

func (s *Store) String() string { return s.Address }

// Copy returns a store with the same objects and another name.
func (s *Store) Copy(name string) *Store { return &Store{s.Clone(), NewStore(name).Address} }

// Cluster is a metadata leader without nodes. Its methods fail the test on any error.
type Cluster struct {
	ID      block.ClusterID
	Clock   clock.Clock
	Leader  *standalone.Leader
	Meta    *metadata.Client
	Records *client.Client
	Gate    *client.OwnerGate
	Store   *Store // the one that the setting backup names

	t     *testing.T
	state *state.State
}

// New returns a cluster at the newest cluster version, with an empty store.
func New(t *testing.T) *Cluster {
	t.Helper()
	return NewAt(t, state.Version)
}

// NewAt is New for a given cluster version.
func NewAt(t *testing.T, level uint32) *Cluster {
	t.Helper()
	st, err := standalone.NewState(block.ClusterID{1}, level)
	c := &Cluster{t: t}
	c.must(err)
	c.lead(st)
	c.Use(NewStore("first"))
	return c
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	testutil.Must(c.t, err)
}

func (c *Cluster) lead(st *state.State) {
	c.t.Helper()
	var err error
	c.ID, c.state, c.Clock = st.Cluster(), st, testutil.VirtualClock(time.Hour)
	c.Leader = standalone.New(st, c.Clock, func(*pb.Command) {})
	c.Meta, err = metadata.Dial([]string{"leader.invalid:1"}, metadata.Options{Conn: c.Leader})
	c.must(err)
	c.t.Cleanup(func() { c.Meta.Close() })
	c.Records = client.New(c.Meta)
	c.Gate = client.NewOwnerGate(c.Records, c.Clock)
}

// Copy starts a second cluster from a copy of the metadata, as if its machines had been cloned.
func (c *Cluster) Copy() *Cluster {
	c.t.Helper()
	c.Sleep(time.Second) // it starts later than anything that the original has done
	var b bytes.Buffer
	c.must(c.state.Snapshot(&b))
	st, err := state.Restore(&b)
	c.must(err)
	other := &Cluster{t: c.t, Store: c.Store}
	other.lead(st)
	return other
}

// Set changes a setting.
func (c *Cluster) Set(name, value string) {
	c.t.Helper()
	_, err := c.Meta.SetSettings(c.t.Context(), []metadata.SettingText{{Name: name, Value: value}})
	c.must(err)
}

// Use makes s the cluster's store.
func (c *Cluster) Use(s *Store) {
	c.t.Helper()
	c.Store = s
	c.Set("backup", s.Address)
}

// Sleep lets time pass, and runs the leader's periodic duties.
func (c *Cluster) Sleep(d time.Duration) {
	c.t.Helper()
	for step := max(d/100, time.Second); d > 0; d -= step {
		<-c.Clock.After(min(d, step))
		synctest.Wait()
		c.must(c.Leader.Tend(c.t.Context()))
	}
}

// State returns the state of the cluster's backup.
func (c *Cluster) State() record.Cluster {
	c.t.Helper()
	s, err := c.Records.Cluster(c.t.Context())
	c.must(err)
	return s
}

// Record returns a volume's record.
func (c *Cluster) Record(id block.VolumeID) record.Record {
	c.t.Helper()
	r, _, err := c.Records.Record(c.t.Context(), id)
	c.must(err)
	return r
}

// At returns a handle for reading a volume's backup in the cluster's store.
func (c *Cluster) At(id block.VolumeID) view.Volume {
	return view.Volume{Store: c.Store, Cluster: c.ID, ID: id}
}

// Keys returns the keys in the cluster's store that contain part, in order.
func (c *Cluster) Keys(part string) (keys []objstore.Key) {
	c.t.Helper()
	for o, err := range objstore.All(context.WithoutCancel(c.t.Context()), c.Store.Clone(), "", "") {
		if c.must(err); strings.Contains(string(o.Key), part) {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

// Remove deletes the objects whose keys contain part.
func (c *Cluster) Remove(part string) {
	c.t.Helper()
	for _, k := range c.Keys(part) {
		c.must(c.Store.Delete(c.t.Context(), k))
	}
}
