{{/*
Many storage classes bind a claim only when a pod uses it, and `helm --wait` waits for that. This
job uses the claim at once, and leaves the snapshots on it alone.
*/}}
{{- define "tenure.bindJob" -}}
template:
  metadata: {{- include "tenure.podMetadata" (dict "root" . "component" "bind") | nindent 4 }}
  spec:
    {{- include "tenure.pod" . | nindent 4 }}
    automountServiceAccountToken: false
    restartPolicy: OnFailure
    containers:
      - name: bind
        {{- include "tenure.container" . | nindent 8 }}
        args: [--version]
        resources: {{ toJson .Values.snapshots.resources }}
        volumeMounts:
          - { name: snapshots, mountPath: /snapshots }
    volumes:
      - { name: snapshots, persistentVolumeClaim: { claimName: {{ include "tenure.name" . }}-snapshots } }
{{- end -}}

{{- if .Values.snapshots.enabled }}
{{- $name := include "tenure.name" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}-snapshots
  labels: {{- include "tenure.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: {{ .Values.snapshots.size }} } }
  {{- with .Values.snapshots.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
---
{{ include "tenure.job" (dict "root" . "name" "bind" "spec" (include "tenure.bindJob" .)) }}
{{- range $file, $schedule := .Values.snapshots.schedules }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  namespace: {{ quote $.Release.Namespace }}
  name: {{ $name }}-{{ $file }}
  labels: {{- include "tenure.labels" $ | nindent 4 }}
spec:
  schedule: {{ quote $schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job that cannot start, say with a wrong image, would otherwise block all later ones.
      activeDeadlineSeconds: 10800
      template:
        metadata: {{- include "tenure.podMetadata" (dict "root" $ "component" "snapshot") | nindent 10 }}
        spec:
          {{- include "tenure.pod" $ | nindent 10 }}
          automountServiceAccountToken: false
          restartPolicy: OnFailure
          containers:
            - name: snapshot
              {{- include "tenure.container" $ | nindent 14 }}
              args:
                - snapshot
                - save
                - /snapshots/{{ $file }}.db
                - --keep-other-cluster
                {{- if $.Values.rootPasswordSecret }}
                - --user=root
                - --password-file=/etc/tenure/root/password
                {{- end }}
              env:
                - { name: ETCDCTL_ENDPOINTS, value: {{ include "tenure.endpoint" $ | quote }} }
                {{- if $.Values.tls.serverSecret }}
                - { name: ETCDCTL_CACERT, value: /etc/tenure/server/ca.crt }
                {{- if $.Values.tls.adminSecret }}
                - { name: ETCDCTL_CERT, value: /etc/tenure/admin/tls.crt }
                - { name: ETCDCTL_KEY, value: /etc/tenure/admin/tls.key }
                {{- end }}
                {{- end }}
              resources: {{ toJson $.Values.snapshots.resources }}
              volumeMounts:
                - { name: snapshots, mountPath: /snapshots }
                {{- include "tenure.secretMounts" (dict "root" $.Values.rootPasswordSecret "admin" $.Values.tls.adminSecret "server" $.Values.tls.serverSecret) | indent 16 }}
          volumes:
            - { name: snapshots, persistentVolumeClaim: { claimName: {{ $name }}-snapshots } }
            {{- include "tenure.secretVolumes" (dict "root" $ "secrets" (dict "root" $.Values.rootPasswordSecret "admin" $.Values.tls.adminSecret)) | indent 12 }}
            {{- with $.Values.tls.serverSecret }}
            - name: server
              secret: { secretName: {{ quote . }}, items: [{ key: ca.crt, path: ca.crt }] }
            {{- end }}
{{- end }}
{{- end }}
