{{- /* Refuses combinations of values that cannot work. values.schema.json checks single values. */ -}}
{{- with .Values }}
{{- if and .backup.url (not .backup.keySecret) (not .backup.unencrypted) }}
  {{- fail "backup.url needs backup.keySecret, or backup.unencrypted" }}
{{- end }}
{{- if and .snapshots.enabled .tls.serverSecret .tls.clientCertAuth (not .tls.adminSecret) }}
  {{- fail "snapshots.enabled needs tls.adminSecret, because clients need a certificate" }}
{{- end }}
{{- if not (or .serviceAccount.create .serviceAccount.name) }}
  {{- fail "without serviceAccount.create, set serviceAccount.name to an existing account" }}
{{- end }}
{{- if ne (values .ports | toStrings | uniq | len) (len .ports) }}
  {{- fail "two values of `ports` are equal; give each its own number" }}
{{- end }}
{{- range .extraArgs }}
  {{- if regexMatch "^--?force-new-cluster($|=)" . }}
    {{- fail "in extraArgs, --force-new-cluster would split the cluster; set recovery.from=survivors instead" }}
  {{- end }}
  {{- if regexMatch "^--?(name|data-dir|wal-dir|config-file|initial-cluster(-state)?|initial-advertise-peer-urls|declared-cluster(-port)?|discovery[a-z-]*)($|[= ])" . }}
    {{- fail (printf "remove %s from extraArgs: the chart decides the members' identities and directories" .) }}
  {{- end }}
{{- end }}
{{- if and .recovery.from (not .recovery.number) }}
  {{- fail "recovery.from needs recovery.number: 1 for the first recovery, and a higher one for each later one" }}
{{- end }}
{{- if and (eq .recovery.from "backup") (not .backup.url) (not .recovery.backup.url) }}
  {{- fail "recovery.from=backup needs backup.url or recovery.backup.url" }}
{{- end }}
{{- if and (eq .recovery.from "snapshot") (eq (empty .recovery.snapshot.file) (empty .recovery.snapshot.path)) }}
  {{- fail "recovery.from=snapshot needs either recovery.snapshot.file or recovery.snapshot.path" }}
{{- end }}
{{- if and (eq .recovery.from "survivors") .recovery.extraArgs }}
  {{- fail "recovery.from=survivors takes no recovery.extraArgs; remove them" }}
{{- end }}
{{- /*
The chart generates no password. GitOps tools render every revision as an installation, and an
installation may find the volumes of an earlier one, so a new password could lock clients out.
*/}}
{{- if and $.Release.IsInstall (not (include "tenure.requiresLogin" $)) (not .allowAnonymous) }}
  {{- fail "the cluster would need no login: run `kubectl create secret generic NAME --from-literal password=PASSWORD`, and set rootPasswordSecret=NAME. For an existing cluster whose clients do not log in, set allowAnonymous=true" }}
{{- end }}
{{- $admitsZooKeeper := or .allowAnonymous .zookeeper.allowAnonymous (and .tls.serverSecret .tls.clientCertAuth) (contains "zookeeper-require-auth" (join " " .extraArgs)) }}
{{- if and $.Release.IsInstall .zookeeper.enabled (not $admitsZooKeeper) }}
  {{- fail "the ZooKeeper port would need no login, because rootPasswordSecret does not apply to it: use client certificates, or add --zookeeper-require-auth to extraArgs. If ACLs protect your znodes, or their clients do not log in, set zookeeper.allowAnonymous=true" }}
{{- end }}
{{- end }}
