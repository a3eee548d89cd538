package cli

import (
	"context"
	"log/slog"

	"github.com/sextantdisk/sextant/internal/backup/agent"
	"github.com/sextantdisk/sextant/internal/backup/catalog"
	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/internal/clock"
	"github.com/sextantdisk/sextant/metadata"
	"github.com/sextantdisk/sextant/s3sync/upload"
	"github.com/sextantdisk/sextant/volume"
)

// startAgent starts the gateway's background backup work.
func (g *gateway) startAgent(m *metadata.Client, cluster block.ClusterID, name metadata.GatewayID, described string, plan func() (upload.Plan, error), hasKeys bool, log *slog.Logger) {
	g.agent = agent.Start(agent.Config{
		Cluster: cluster, Gateway: name, Description: described, HasKeys: hasKeys,
		Metadata: m, Plan: plan, Volumes: detachedVolumes{g.manager}, Uploads: g.archive, Clock: clock.Real(), Logger: log,
		Publish: (&catalog.Legacy{Volume: m.Volume, Clock: clock.Real()}).Publish,
		Age:     func(ctx context.Context) { ageDaily(ctx, m, plan, log) },
	})
}

// backupTroubled is the value of the metric backup_troubled.
func (g *gateway) backupTroubled() float64 {
	if g.agent.Trouble() != "" {
		return 1
	}
	return 0
}

// detachedVolumes lets the backup agent open volumes.
type detachedVolumes struct{ manager *volume.Manager }

// Open implements agent.Volumes.
func (d detachedVolumes) Open(ctx context.Context, id block.VolumeID, name string) (block.VolumeEpoch, func(), error) {
	v, err := d.manager.AcquireUnattended(ctx, id, name)
	if err != nil {
		return 0, nil, err
	}
	return v.Epoch(), func() { d.manager.Release(v) }, nil
}
