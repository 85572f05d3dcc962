# docs/operate/kubernetes.md explains how to operate the chart. NAME is RELEASE-tenure, or RELEASE
# if that contains "tenure".

# The number of members. With 0, all pods stop, and the cluster keeps its members and its data.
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
  # The port on which members read each other's status, with the TLS settings of the peer port.
  status: 2382
  zookeeper: 2181

# The service for clients.
service:
  type: ClusterIP
  annotations: {}
  # These two also apply to the names of the members. They default to the cluster's primary family.
  ipFamilyPolicy: ""
  ipFamilies: []

# Admits only the members to the peer port and the status port. Egress is not restricted.
networkPolicy:
  enabled: true
  # Who may connect to the client ports and to the metrics port, each as the `from` of an ingress
  # rule. An empty list admits everybody.
  clientsFrom: []
  metricsFrom: []

# Whether to serve ZooKeeper's clients too; with tls.serverSecret, only over TLS. etcd's users and
# roles do not apply to the ZooKeeper port.
zookeeper:
  enabled: false
  # An installation with this port needs client certificates, or --zookeeper-require-auth in
  # extraArgs. Set this instead to let every pod that reaches the service use the znodes that no ACL
  # protects.
  allowAnonymous: false

# Additional flags for `tenure serve`.
extraArgs:
  - --auto-compaction-retention=1h

# Each secret has tls.crt, tls.key and ca.crt, as cert-manager creates them. Renewed files are
# loaded without a restart.
tls:
  # The server certificate, for NAME.NAMESPACE.svc.CLUSTER_DOMAIN and
  # *.NAME-headless.NAMESPACE.svc.CLUSTER_DOMAIN.
  serverSecret: ""
  # Whether clients need a certificate that is issued by the ca.crt of serverSecret.
  clientCertAuth: true
  # The client certificate for the snapshot jobs. Members have it in /etc/tenure/admin, for
  # `kubectl exec`. With authentication but no rootPasswordSecret, its common name must be root.
  adminSecret: ""
  # The peer certificate, for *.NAME-headless.NAMESPACE.svc.CLUSTER_DOMAIN. It must be valid for
  # both server and client authentication.
  peerSecret: ""

# The name of a secret whose key `password` holds the password of root. If it is set, the members
# create that user and enable authentication.
rootPasswordSecret: ""

# An installation needs rootPasswordSecret or client certificates. Set this instead to let every pod
# that reaches the service read and change all data. It does not disable authentication.
allowAnonymous: false

# The members' volumes, which the chart never deletes. Kubernetes refuses to change these values of
# an existing StatefulSet.
persistence:
  size: 8Gi
  # Defaults to the cluster's default storage class.
  storageClass: ""

# A member derives its memory budget from the memory limit.
resources:
  requests: { cpu: 100m, memory: 1Gi }
  limits: { memory: 1Gi }

# The account of the members and of the job that verifies the backup. The members use it to read
# their own StatefulSet, and to list its volume claims.
serviceAccount:
  create: true
  # Defaults to NAME.
  name: ""
  # For example the role that gives access to the bucket.
  annotations: {}
rbac:
  # Without the chart's Role, grant the account `get` on the StatefulSet NAME yourself.
  create: true

# Settings of the members' pods.
#
# A member usually stops within seconds. If its stop would cost the quorum, it keeps running for up
# to this long. So does one of the extraContainers, if it ignores SIGTERM.
terminationGracePeriodSeconds: 3600
# By default, members prefer to run on different nodes.
affinity: {}
# A constraint without a labelSelector selects the members.
topologySpreadConstraints: []
initContainers: []
extraContainers: []
# Allows one member at a time to be evicted.
podDisruptionBudget:
  enabled: true

# Settings of the members' pods and of the job that verifies the backup.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# Settings of all pods. The defaults satisfy the Pod Security level `restricted`. Where the platform
# assigns the ids, as OpenShift does, set runAsUser, runAsGroup and fsGroup to null.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# Labels of all objects.
commonLabels: {}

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
  # The name of a secret whose key `credentials` is an AWS credentials file. Unlike envSecret, it
  # can change without a restart.
  credentialsSecret: ""
  # The name of a secret whose key `ca.crt` is the private CA of the bucket's endpoint.
  caSecret: ""
  # A job that replays the whole backup, and reports the result in the members' metrics. An empty
  # schedule disables the job.
  verify:
    schedule: "43 2 * * *"
    # Defaults to the resources of a member.
    resources: {}

snapshots:
  enabled: false
  # Each schedule replaces its own file, such as hourly.db, once the new snapshot is complete.
  schedules:
    hourly: "7 * * * *"
    daily: "17 3 * * *"
  size: 32Gi
  storageClass: ""
  # The resources of the jobs that save and copy snapshots.
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { memory: 128Mi }

# Replaces the cluster by a new one, which may lack acknowledged writes. Read "Recovery" in
# docs/operate/kubernetes.md first.
recovery:
  # The source of the new cluster's data: `survivors`, `backup` or `snapshot`. Empty for none.
  from: ""
  # A recovery acts once. Give each one a higher number than the last, starting with 1.
  number: 0
  # For `survivors`: the pod whose data continues. Needed only if the pods' logs ask for it.
  survivor: ""
  backup:
    # `latest`, a time such as 2026-12-28T14:05:00Z, a revision, or a point.
    to: latest
    # Needed if the backup has several timelines, as it does after any recovery.
    timeline: ""
    # Defaults to backup.url.
    url: ""
  snapshot:
    # A file on `claim`, such as hourly.db, which a job copies to the volume of pod 0.
    file: ""
    # Defaults to the claim of the scheduled snapshots.
    claim: ""
    # The image of that job, which needs sh, cp, mv and rm.
    image: docker.io/library/busybox:1.37
    # Instead of `file`: the path of a snapshot in pod 0.
    path: ""
  # Additional flags for `tenure backup restore` or `tenure snapshot restore`.
  extraArgs: []

# The ServiceMonitor and the alerts need the Prometheus operator.
monitoring:
  serviceMonitor: false
  alerts: false
  # The labels by which your Prometheus selects the ServiceMonitor and the alerts.
  labels: {}
