{{- $name := include "tenure.name" . }}
{{- $host := printf "$(POD_NAME).%s" (include "tenure.domain" .) }}
{{- $secrets := list "server" "admin" "peer" }}
# Bootstrap settings, which only a member without data reads. They are not in the pod template, so
# that scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
data:
  TENURE_INITIAL_CLUSTER: {{ include "tenure.list" (dict "root" . "format" (printf "NAME=%s" (include "tenure.peerUrl" .))) }}
  TENURE_INITIAL_CLUSTER_STATE: {{ .Release.IsInstall | ternary "new" "existing" }}
  TENURE_DISCOVERY_JOIN_ENDPOINTS: {{ include "tenure.endpoints" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # Pods start in parallel, because no member is ready before a majority runs.
  podManagementPolicy: Parallel
  # The data of a removed member cannot be used again.
  persistentVolumeClaimRetentionPolicy: { whenScaled: Delete, whenDeleted: Retain }
  selector:
    matchLabels: {{- include "tenure.memberLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tenure.memberLabels" . | nindent 8 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      {{- with .Values.backup.serviceAccount }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "tenure.memberLabels" . | nindent 20 }}
      {{- end }}
      containers:
        - name: tenure
          {{- include "tenure.container" . | nindent 10 }}
          args:
            - serve
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/tenure/data
            - --listen-client-urls={{ include "tenure.clientScheme" . }}://0.0.0.0:{{ .Values.ports.client }}
            - --advertise-client-urls={{ include "tenure.clientScheme" . }}://{{ $host }}:{{ .Values.ports.client }}
            - --listen-peer-urls={{ include "tenure.peerScheme" . }}://0.0.0.0:{{ .Values.ports.peer }}
            - --initial-advertise-peer-urls={{ include "tenure.peerUrl" . | replace "HOST" $host }}
            - --listen-metrics-urls=http://0.0.0.0:{{ .Values.ports.metrics }}
            {{- if .Values.zookeeper.enabled }}
            - --listen-zookeeper-urls={{ if .Values.tls.serverSecret }}tls{{ else }}tcp{{ end }}://0.0.0.0:{{ .Values.ports.zookeeper }}
            {{- end }}
            {{- if .Values.tls.serverSecret }}
            - --cert-file=/etc/tenure/server/tls.crt
            - --key-file=/etc/tenure/server/tls.key
            - --trusted-ca-file=/etc/tenure/server/ca.crt
            - --client-cert-auth
            {{- end }}
            {{- if .Values.tls.peerSecret }}
            - --peer-cert-file=/etc/tenure/peer/tls.crt
            - --peer-key-file=/etc/tenure/peer/tls.key
            - --peer-trusted-ca-file=/etc/tenure/peer/ca.crt
            - --peer-client-cert-auth
            {{- end }}
            {{- with .Values.backup }}
            {{- if .url }}
            - --backup-url={{ .url }}
            - --backup-retention={{ .retention }}
            {{- if .keySecret }}
            - --backup-key-file=/etc/tenure/backup/key
            {{- else if .unencrypted }}
            - --backup-unencrypted
            {{- else }}
            {{- fail "backup.url needs backup.keySecret, or backup.unencrypted" }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          envFrom:
            - configMapRef: { name: {{ $name }} }
            {{- with .Values.backup.envSecret }}
            - secretRef: { name: {{ . }} }
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- include "tenure.adminEnv" (dict "root" . "prefix" "TENURE_DISCOVERY_") | nindent 12 }}
          ports:
            - { name: client, containerPort: {{ .Values.ports.client }} }
            - { name: peer, containerPort: {{ .Values.ports.peer }} }
            - { name: metrics, containerPort: {{ .Values.ports.metrics }} }
            {{- if .Values.zookeeper.enabled }}
            - { name: zookeeper, containerPort: {{ .Values.ports.zookeeper }} }
            {{- end }}
          # A member may wait for its cluster, or convert a large etcd data directory, before it
          # responds.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 3
            timeoutSeconds: 10
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/tenure }
            {{- include "tenure.secrets" (dict "root" . "kinds" $secrets "mounts" true) | nindent 12 }}
            {{- if .Values.backup.keySecret }}
            - { name: backup, mountPath: /etc/tenure/backup, readOnly: true }
            {{- end }}
      volumes:
        {{- with .Values.backup.keySecret }}
        - { name: backup, secret: { secretName: {{ . }} } }
        {{- end }}
        {{- include "tenure.secrets" (dict "root" . "kinds" $secrets) | nindent 8 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.persistence.size }} } }
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tenure.memberLabels" . | nindent 6 }}
