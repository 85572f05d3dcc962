{{/* Short enough for the names of pods and jobs. */}}
{{- define "tenure.name" -}}
{{- contains "tenure" .Release.Name | ternary .Release.Name (printf "%s-tenure" .Release.Name) | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "tenure.labels" -}}
app.kubernetes.io/name: tenure
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "tenure.memberLabels" -}}
{{ include "tenure.labels" . }}
app.kubernetes.io/component: member
{{- end -}}

{{/* The domain of the members. */}}
{{- define "tenure.domain" -}}
{{ include "tenure.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "tenure.clientScheme" -}}{{ if .Values.tls.serverSecret }}https{{ else }}http{{ end }}{{- end -}}
{{- define "tenure.peerScheme" -}}{{ if .Values.tls.peerSecret }}https{{ else }}http{{ end }}{{- end -}}

{{/* A list of one item per member. `format` has HOST and NAME in it. */}}
{{- define "tenure.list" -}}
{{- $items := list -}}
{{- range until (int .root.Values.replicas) -}}
{{- $pod := printf "%s-%d" (include "tenure.name" $.root) . -}}
{{- $items = $.format | replace "NAME" $pod | replace "HOST" (printf "%s.%s" $pod (include "tenure.domain" $.root)) | append $items -}}
{{- end -}}
{{- join "," $items -}}
{{- end -}}

{{- define "tenure.endpoints" -}}
{{ include "tenure.list" (dict "root" . "format" (printf "%s://HOST:%v" (include "tenure.clientScheme" .) .Values.ports.client)) }}
{{- end -}}

{{- define "tenure.peerUrl" -}}{{ include "tenure.peerScheme" . }}://HOST:{{ .Values.ports.peer }}{{- end -}}

{{/* What all pods have in common. */}}
{{- define "tenure.pod" -}}
automountServiceAccountToken: false
# Kubernetes would set variables that look like flags.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end -}}

{{- define "tenure.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{/* The credentials of root, as variables whose names begin with `prefix`. */}}
{{- define "tenure.adminEnv" -}}
{{- if and .root.Values.tls.serverSecret (not .root.Values.tls.adminSecret) -}}
{{- fail "tls.serverSecret needs tls.adminSecret" -}}
{{- end -}}
{{- if .root.Values.tls.serverSecret }}
- { name: {{ .prefix }}CACERT, value: /etc/tenure/admin/ca.crt }
- { name: {{ .prefix }}CERT, value: /etc/tenure/admin/tls.crt }
- { name: {{ .prefix }}KEY, value: /etc/tenure/admin/tls.key }
{{- end }}
{{- with .root.Values.rootPasswordSecret }}
- { name: {{ $.prefix }}USER, value: root }
- name: {{ $.prefix }}PASSWORD
  valueFrom: { secretKeyRef: { name: {{ . }}, key: password } }
{{- end }}
{{- end -}}

{{/* The volumes, or with `mounts` their mounts, of the secrets in `kinds` that are set. */}}
{{- define "tenure.secrets" -}}
{{- range $kind := .kinds }}
{{- with get $.root.Values.tls (printf "%sSecret" $kind) }}
{{- if $.mounts }}
- { name: {{ $kind }}, mountPath: /etc/tenure/{{ $kind }}, readOnly: true }
{{- else }}
- { name: {{ $kind }}, secret: { secretName: {{ . }} } }
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
