# The number of members. `helm upgrade` adds and removes them; `kubectl scale` would not remove any from the cluster.
replicas: 3

image:
  # Built by packaging/image, and pushed to a registry of yours.
  repository: tenure
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

clusterDomain: cluster.local
ports:
  client: 2379
  peer: 2380
  # Probes and metrics, without TLS.
  metrics: 2381
  zookeeper: 2181

# Serves ZooKeeper's clients too; with tls.serverSecret, only over TLS. etcd's users and roles do not apply to that port.
zookeeper:
  enabled: false

# Further flags of `tenure serve`.
extraArgs:
  - --auto-compaction-retention=1h

# Each is the name of a secret with tls.crt, tls.key and ca.crt, as cert-manager makes them. Renewed files are read without a restart.
# Set them at the installation: they change the members' URLs.
tls:
  # For NAME.NAMESPACE.svc.CLUSTER_DOMAIN and *.NAME-headless.NAMESPACE.svc.CLUSTER_DOMAIN. Clients then need a certificate of ca.crt.
  serverSecret: ""
  # The client certificate with which members join, are removed and are backed up. With authentication, its common name is root.
  adminSecret: ""
  # For *.NAME-headless.NAMESPACE.svc.CLUSTER_DOMAIN, as a server and as a client.
  peerSecret: ""

# With authentication and without tls.adminSecret: a secret whose key `password` is that of root.
rootPasswordSecret: ""

persistence:
  size: 8Gi
  # By default that of the cluster.
  storageClass: ""

# A member takes its memory budget from the limit.
resources:
  requests: { cpu: 100m, memory: 1Gi }
  limits: { memory: 1Gi }

nodeSelector: {}
tolerations: []
# By default members prefer different nodes.
affinity: {}

# The continuous backup, which restores any moment. It is on if `url` is set.
backup:
  # s3://BUCKET/PREFIX, with a prefix for this cluster alone.
  url: ""
  # A secret whose key `key` encrypts the backup: `openssl rand -hex 32`. Keep a copy outside this Kubernetes cluster.
  keySecret: ""
  # Set this instead of keySecret to upload without encryption.
  unencrypted: false
  retention: 7d
  # A secret with variables such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.
  envSecret: ""
  # An existing service account for the members, if the bucket's credentials come from its role.
  serviceAccount: ""
  # A job that replays the whole backup, and reports to the members' metrics. An empty schedule disables it.
  verify:
    schedule: "43 2 * * *"
    # By default those of a member.
    resources: {}

snapshots:
  enabled: false
  # Each schedule replaces its own file, NAME.db, once the new snapshot is complete.
  schedules:
    hourly: "7 * * * *"
    daily: "17 3 * * *"
  size: 32Gi
  storageClass: ""

# These need the Prometheus operator.
monitoring:
  serviceMonitor: false
  alerts: false
  # By which your Prometheus selects both.
  labels: {}
