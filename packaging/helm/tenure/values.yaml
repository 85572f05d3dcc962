# The number of members. Change it with `helm upgrade`, which adds and removes members.
# `kubectl scale` would delete pods without removing their members from the cluster.
replicas: 3

image:
  # Build the image with packaging/image, and push it to your own registry.
  repository: tenure
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

clusterDomain: cluster.local
ports:
  client: 2379
  peer: 2380
  # The port for probes and metrics, without TLS.
  metrics: 2381
  zookeeper: 2181

# Whether to serve ZooKeeper's clients too; with tls.serverSecret, only over TLS. etcd's users and
# roles do not apply to the ZooKeeper port.
zookeeper:
  enabled: false

# Additional flags for `tenure serve`.
extraArgs:
  - --auto-compaction-retention=1h

# Each value is the name of a secret with tls.crt, tls.key and ca.crt, as cert-manager creates them.
# Renewed files are loaded without a restart. Set these values when you install the chart, because
# they change the members' URLs.
tls:
  # The server certificate, for NAME.NAMESPACE.svc.CLUSTER_DOMAIN and
  # *.NAME-headless.NAMESPACE.svc.CLUSTER_DOMAIN. Clients then need a certificate issued by ca.crt.
  serverSecret: ""
  # The client certificate that the chart uses to add and remove members and to save snapshots. If
  # authentication is enabled, its common name must be root.
  adminSecret: ""
  # The peer certificate, for *.NAME-headless.NAMESPACE.svc.CLUSTER_DOMAIN. It must be valid for
  # both server and client authentication.
  peerSecret: ""

# The name of a secret whose key `password` holds the password of root. Needed if authentication is
# enabled and tls.adminSecret is not set.
rootPasswordSecret: ""

persistence:
  size: 8Gi
  # Defaults to the cluster's default storage class.
  storageClass: ""

# A member derives its memory budget from the memory limit.
resources:
  requests: { cpu: 100m, memory: 1Gi }
  limits: { memory: 1Gi }

nodeSelector: {}
tolerations: []
# By default, members prefer to run on different nodes.
affinity: {}

# The continuous backup, for point-in-time recovery. It is enabled if `url` is set.
backup:
  # s3://BUCKET/PREFIX, with a prefix that only this cluster uses.
  url: ""
  # The name of a secret whose key `key` encrypts the backup. Generate the key with
  # `openssl rand -hex 32`, and keep a copy outside this Kubernetes cluster.
  keySecret: ""
  # Set this instead of keySecret to upload without encryption.
  unencrypted: false
  retention: 7d
  # The name of a secret with environment variables such as AWS_ACCESS_KEY_ID,
  # AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.
  envSecret: ""
  # An existing service account for the members, if the bucket's credentials come from its role.
  serviceAccount: ""
  # A job that replays the whole backup, and reports the result in the members' metrics. An empty
  # schedule disables the job.
  verify:
    schedule: "43 2 * * *"
    # Defaults to the resources of a member.
    resources: {}

snapshots:
  enabled: false
  # Each schedule replaces its own file, NAME.db, once the new snapshot is complete.
  schedules:
    hourly: "7 * * * *"
    daily: "17 3 * * *"
  size: 32Gi
  storageClass: ""

# The ServiceMonitor and the alerts need the Prometheus operator.
monitoring:
  serviceMonitor: false
  alerts: false
  # The labels by which your Prometheus selects the ServiceMonitor and the alerts.
  labels: {}
