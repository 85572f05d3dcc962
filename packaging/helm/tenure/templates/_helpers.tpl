{{/* Short enough for the names of pods and jobs. */}}
{{- define "tenure.name" -}}
{{- contains "tenure" .Release.Name | ternary .Release.Name (printf "%s-tenure" .Release.Name) | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "tenure.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (include "tenure.name" .) }}
{{- end -}}

{{- define "tenure.selector" -}}
app.kubernetes.io/name: tenure
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{- define "tenure.memberSelector" -}}
{{ include "tenure.selector" . }}
app.kubernetes.io/component: member
{{- end -}}

{{- define "tenure.labels" -}}
{{ merge (include "tenure.selector" . | fromYaml) (omit .Values.commonLabels "app.kubernetes.io/component") | toYaml }}
{{- end -}}

{{/* The metadata of a pod of `component`. Values cannot override the labels that selectors use. */}}
{{- define "tenure.podMetadata" -}}
{{- $own := set (include "tenure.selector" .root | fromYaml) "app.kubernetes.io/component" .component -}}
labels: {{ merge $own .root.Values.podLabels .root.Values.commonLabels | toJson }}
{{- with .root.Values.podAnnotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The domain of the members. */}}
{{- define "tenure.domain" -}}
{{ include "tenure.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "tenure.clientScheme" -}}{{ if .Values.tls.serverSecret }}https{{ else }}http{{ end }}{{- end -}}
{{- define "tenure.peerScheme" -}}{{ if .Values.tls.peerSecret }}https{{ else }}http{{ end }}{{- end -}}

{{/* Not empty if clients need a password or a certificate. */}}
{{- define "tenure.requiresLogin" -}}
{{- if or .Values.rootPasswordSecret (and .Values.tls.serverSecret .Values.tls.clientCertAuth) }}true{{ end -}}
{{- end -}}

{{/* The URL of the service, which routes only to members that are ready. */}}
{{- define "tenure.endpoint" -}}
{{ include "tenure.clientScheme" . }}://{{ include "tenure.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ .Values.ports.client }}
{{- end -}}

{{/* The fields of a dictionary that are not empty. */}}
{{- define "tenure.fields" -}}
{{- range $field, $value := . }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The items of a list, to continue another list. */}}
{{- define "tenure.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The settings that all pods have in common. */}}
{{- define "tenure.pod" -}}
# Kubernetes would set variables that look like flags.
enableServiceLinks: false
{{- include "tenure.fields" (dict "securityContext" .Values.podSecurityContext "imagePullSecrets" .Values.image.pullSecrets) }}
{{- include "tenure.fields" (pick .Values "nodeSelector" "tolerations" "priorityClassName") }}
{{- end -}}

{{- define "tenure.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ toJson .Values.securityContext }}
{{- end -}}

{{/* A job with `spec`. Jobs are immutable, so its name changes whenever `spec` does. */}}
{{- define "tenure.job" -}}
apiVersion: batch/v1
kind: Job
metadata:
  namespace: {{ quote .root.Release.Namespace }}
  name: {{ include "tenure.name" .root }}-{{ .name }}-{{ sha256sum .spec | trunc 8 }}
  labels: {{- include "tenure.labels" .root | nindent 4 }}
spec: {{- .spec | nindent 2 }}
{{- end -}}

{{/*
The environment of the pods that use the bucket. The backup's location is not given by flags, so
that `kubectl exec … tenure backup` finds it too.
*/}}
{{- define "tenure.environment" -}}
envFrom:
  {{- with .Values.backup.envSecret }}
  - secretRef: { name: {{ quote . }} }
  {{- end }}
  {{- include "tenure.items" .Values.extraEnvFrom | indent 2 }}
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  {{- with .Values.backup }}
  {{- if .url }}
  - { name: TENURE_BACKUP_URL, value: {{ quote .url }} }
  {{- if .keySecret }}
  - { name: TENURE_BACKUP_KEY_FILE, value: /etc/tenure/backup/key }
  {{- end }}
  {{- end }}
  {{- if .credentialsSecret }}
  - { name: AWS_SHARED_CREDENTIALS_FILE, value: /etc/tenure/bucket-credentials/credentials }
  {{- end }}
  {{- if .caSecret }}
  - { name: AWS_CA_BUNDLE, value: /etc/tenure/bucket-ca/ca.crt }
  {{- end }}
  {{- end }}
  {{- include "tenure.items" .Values.extraEnv | indent 2 }}
{{- end -}}

{{/* The mounts for a dictionary from volume names to secrets, without those that are not set. */}}
{{- define "tenure.secretMounts" -}}
{{- range $volume, $secret := . }}
{{- if $secret }}
- { name: {{ $volume }}, mountPath: /etc/tenure/{{ $volume }}, readOnly: true }
{{- end }}
{{- end }}
{{- end -}}

{{/*
The volumes for the same dictionary, which is given as `secrets`. The files belong to root, so
without fsGroup the pod can read them only if everybody can.
*/}}
{{- define "tenure.secretVolumes" -}}
{{- $mode := (.root.Values.podSecurityContext).fsGroup | empty | ternary "0644" "0440" }}
{{- range $volume, $secret := .secrets }}
{{- if $secret }}
- { name: {{ $volume }}, secret: { secretName: {{ quote $secret }}, defaultMode: {{ $mode }} } }
{{- end }}
{{- end }}
{{- end -}}

{{- define "tenure.backupSecrets" -}}
{{- with .Values.backup }}
{{- dict "backup" .keySecret "bucket-credentials" .credentialsSecret "bucket-ca" .caSecret | toJson }}
{{- end }}
{{- end -}}
