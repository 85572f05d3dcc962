{{- $name := include "tenure.name" . }}
{{- $host := printf "$(POD_NAME).%s" (include "tenure.domain" .) }}
{{- $secrets := dict "server" .Values.tls.serverSecret "admin" .Values.tls.adminSecret "peer" .Values.tls.peerSecret "root" .Values.rootPasswordSecret }}
{{- $secrets = include "tenure.backupSecrets" . | fromJson | merge $secrets }}
# The members read their number and any recovery from this object. Neither is in the pod template,
# so that a change needs no rolling update.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
  {{- if .Values.recovery.from }}
  annotations:
    tenure/recovery: {{ include "tenure.recovery" . | quote }}
  {{- end }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # Pods start in parallel, because no member is ready before a majority runs. An update then also
  # replaces a broken pod, except with the feature gate MaxUnavailableStatefulSet of Kubernetes 1.35.
  podManagementPolicy: Parallel
  # With an explicit partition, a deleted pod comes back with the newest template, even if the
  # rolling update has not reached it.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  persistentVolumeClaimRetentionPolicy: { whenScaled: Retain, whenDeleted: Retain }
  selector:
    matchLabels: {{- include "tenure.memberSelector" . | nindent 6 }}
  template:
    metadata: {{- include "tenure.podMetadata" (dict "root" . "component" "member") | nindent 6 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      serviceAccountName: {{ include "tenure.serviceAccount" . }}
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with .Values.topologySpreadConstraints }}
      {{- $members := dict "labelSelector" (dict "matchLabels" (include "tenure.memberSelector" $ | fromYaml)) }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ hasKey . "labelSelector" | ternary . (merge (deepCopy .) $members) | toJson }}
        {{- end }}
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
                  matchLabels: {{- include "tenure.memberSelector" . | nindent 20 }}
      {{- end }}
      {{- include "tenure.fields" (pick .Values "initContainers") | indent 6 }}
      containers:
        - name: tenure
          {{- include "tenure.container" . | nindent 10 }}
          args:
            - serve
            - --name=$(POD_NAME)
            - --declared-cluster=statefulset:{{ $name }}
            - --declared-cluster-port={{ .Values.ports.status }}
            - --data-dir=/var/lib/tenure/data
            - --listen-client-urls={{ include "tenure.clientScheme" . }}://0.0.0.0:{{ .Values.ports.client }}
            - --advertise-client-urls={{ include "tenure.clientScheme" . }}://{{ $host }}:{{ .Values.ports.client }}
            - --listen-peer-urls={{ include "tenure.peerScheme" . }}://0.0.0.0:{{ .Values.ports.peer }}
            - --initial-advertise-peer-urls={{ include "tenure.peerScheme" . }}://{{ $host }}:{{ .Values.ports.peer }}
            - --listen-metrics-urls=http://0.0.0.0:{{ .Values.ports.metrics }}
            {{- if .Values.zookeeper.enabled }}
            - --listen-zookeeper-urls={{ if .Values.tls.serverSecret }}tls{{ else }}tcp{{ end }}://0.0.0.0:{{ .Values.ports.zookeeper }}
            {{- end }}
            {{- if .Values.tls.serverSecret }}
            - --cert-file=/etc/tenure/server/tls.crt
            - --key-file=/etc/tenure/server/tls.key
            {{- if .Values.tls.clientCertAuth }}
            - --trusted-ca-file=/etc/tenure/server/ca.crt
            - --client-cert-auth
            {{- end }}
            {{- end }}
            {{- if .Values.tls.peerSecret }}
            - --peer-cert-file=/etc/tenure/peer/tls.crt
            - --peer-key-file=/etc/tenure/peer/tls.key
            - --peer-trusted-ca-file=/etc/tenure/peer/ca.crt
            - --peer-client-cert-auth
            {{- end }}
            {{- if .Values.rootPasswordSecret }}
            - --root-password-file=/etc/tenure/root/password
            {{- end }}
            {{- if .Values.backup.url }}
            - --backup-retention={{ .Values.backup.retention }}
            {{- if not .Values.backup.keySecret }}
            - --backup-unencrypted
            {{- end }}
            {{- end }}
            {{- include "tenure.items" .Values.extraArgs | indent 12 }}
          {{- include "tenure.environment" . | nindent 10 }}
          ports:
            - { name: client, containerPort: {{ .Values.ports.client }} }
            - { name: peer, containerPort: {{ .Values.ports.peer }} }
            - { name: status, containerPort: {{ .Values.ports.status }} }
            - { name: metrics, containerPort: {{ .Values.ports.metrics }} }
            {{- if .Values.zookeeper.enabled }}
            - { name: zookeeper, containerPort: {{ .Values.ports.zookeeper }} }
            {{- end }}
          # A member may have to load a large data directory before it responds.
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
            - { name: tmp, mountPath: /tmp }
            {{- include "tenure.secretMounts" $secrets | indent 12 }}
            {{- include "tenure.items" .Values.extraVolumeMounts | indent 12 }}
        {{- include "tenure.items" .Values.extraContainers | indent 8 }}
      volumes:
        - { name: tmp, emptyDir: {} }
        {{- include "tenure.secretVolumes" (dict "root" . "secrets" $secrets) | indent 8 }}
        {{- include "tenure.items" .Values.extraVolumes | indent 8 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.persistence.size }} } }
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tenure.memberSelector" . | nindent 6 }}
{{- end }}
