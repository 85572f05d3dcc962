{{/* The path in pod 0 of the snapshot to restore. A copy for another recovery has another name. */}}
{{- define "tenure.recoveryPath" -}}
{{- with .Values.recovery -}}
{{- $source := list .snapshot.claim .snapshot.file | toJson | sha256sum | trunc 8 -}}
{{- .snapshot.path | default (printf "/var/lib/tenure/recovery-%d-%s.db" (int64 .number) $source) -}}
{{- end -}}
{{- end -}}

{{/* The value of the StatefulSet's annotation tenure/recovery. */}}
{{- define "tenure.recovery" -}}
{{- $recovery := .Values.recovery -}}
{{- $args := list -}}
{{- if eq $recovery.from "backup" -}}
  {{- /* Helm reads a revision in a values file as a float, which it prints with an exponent. */ -}}
  {{- $to := $recovery.backup.to -}}
  {{- $args = kindIs "string" $to | ternary $to (int64 $to) | printf "--to=%v" | list -}}
  {{- with $recovery.backup.timeline }}{{ $args = print "--timeline=" . | append $args }}{{ end -}}
  {{- /* Pod 0 may still have an earlier template, with another URL. */ -}}
  {{- $args = $recovery.backup.url | default .Values.backup.url | print "--backup-url=" | append $args -}}
  {{- if and .Values.backup.keySecret (not .Values.backup.url) -}}
    {{- $args = append $args "--backup-key-file=/etc/tenure/backup/key" -}}
  {{- end -}}
{{- else if eq $recovery.from "snapshot" -}}
  {{- $args = include "tenure.recoveryPath" . | list -}}
{{- end -}}
{{- $annotation := dict "number" (int64 $recovery.number) "from" $recovery.from -}}
{{- if $args }}{{ $_ := concat $args $recovery.extraArgs | set $annotation "args" }}{{ end -}}
{{- with $recovery.survivor }}{{ $_ := set $annotation "survivor" . }}{{ end -}}
{{- toJson $annotation -}}
{{- end -}}

{{/* A job copies the snapshot, because the members cannot all mount a ReadWriteOnce claim. */}}
{{- define "tenure.copyJob" -}}
{{- $name := include "tenure.name" . -}}
# Until the job is deleted, the claim of pod 0 cannot be.
ttlSecondsAfterFinished: 600
template:
  metadata: {{- include "tenure.podMetadata" (dict "root" . "component" "copy") | nindent 4 }}
  spec:
    {{- include "tenure.pod" . | nindent 4 }}
    automountServiceAccountToken: false
    restartPolicy: Never
    affinity:
      podAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: { statefulset.kubernetes.io/pod-name: {{ $name }}-0 }
    containers:
      - name: copy
        image: {{ quote .Values.recovery.snapshot.image }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        securityContext: {{ toJson .Values.securityContext }}
        command:
          - sh
          - -ec
          - |
            [ ! -e "$TO" ] || exit 0
            rm -f /var/lib/tenure/recovery-*.db /var/lib/tenure/recovery-*.db.part
            trap 'rm -f "$TO.part"' EXIT
            cp "$FROM" "$TO.part"
            mv "$TO.part" "$TO"
        env:
          - { name: FROM, value: {{ print "/snapshots/" .Values.recovery.snapshot.file | quote }} }
          - { name: TO, value: {{ include "tenure.recoveryPath" . }} }
        resources: {{ toJson .Values.snapshots.resources }}
        volumeMounts:
          - { name: snapshots, mountPath: /snapshots, readOnly: true }
          - { name: data, mountPath: /var/lib/tenure }
    volumes:
      - name: snapshots
        persistentVolumeClaim: { claimName: {{ .Values.recovery.snapshot.claim | default (print $name "-snapshots") | quote }} }
      - name: data
        persistentVolumeClaim: { claimName: data-{{ $name }}-0 }
{{- end -}}

{{- if and (eq .Values.recovery.from "snapshot") .Values.recovery.snapshot.file }}
{{ include "tenure.job" (dict "root" . "name" "copy" "spec" (include "tenure.copyJob" .)) }}
{{- end }}
