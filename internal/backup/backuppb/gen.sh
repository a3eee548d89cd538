#!/bin/sh
# Regenerates the Go code beside backup.proto. See metadata/metadatapb/gen.sh for what it needs.
exec "$(dirname "$0")/../../../metadata/metadatapb/gen.sh" internal/backup/backuppb/backup.proto
