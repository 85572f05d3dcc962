apiVersion: v2
name: tenure
description: A replicated, strictly serializable key-value store that speaks the etcd v3 API
type: application
version: 0.3.0
appVersion: "0.3.0"
# The StatefulSet's persistentVolumeClaimRetentionPolicy needs this version.
kubeVersion: ">=1.27.0-0"
