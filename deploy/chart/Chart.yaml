apiVersion: v2
name: sextant
description: Replicated block storage, and its CSI driver
home: https://github.com/sextantdisk/sextant
# Earlier versions may ignore minDomains, which limits the number of disks in a zone.
kubeVersion: ">=1.30.0-0"
# Both match the file VERSION. scripts/package-chart replaces them for a build with another version.
version: 0.4.0
appVersion: v0.4.0
