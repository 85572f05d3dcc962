# Prometheus alerts for a scrape job named `tenure`. The text of each alert says what to do.
# `tests/etcd/test_metrics.py` checks this file, and runs the tests in `tenure.test.yml`.
groups:
  - name: tenure
    rules:
      - alert: TenureMemberDown
        expr: up{job="tenure"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The others go on as long as they are a majority. Its log says why it stopped.
      - alert: TenureNoLeader
        expr: etcd_server_has_leader{job="tenure"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: It serves no writes. Either a majority of the members is down, or it cannot reach the others.
      - alert: TenureLinkBroken
        expr: tenure_peer_relayed{job="tenure"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches member {{ $labels.To }} only through a third"
          description: Requests are served, but the loss of the relay may cause an outage. Repair the network between the two.
      - alert: TenureManyLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="tenure"}[15m]) > 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees one leader after the other"
          description: Slow disks, a bad network or too little processor time; see --election-timeout.
      - alert: TenurePutsRefused
        expr: tenure_refuses_puts{job="tenure"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses puts: too few members have space"
          description: Delete keys and compact, enlarge the disks or the memory, or raise --quota-backend-bytes.
      - alert: TenureMemberLowOnSpace
        expr: tenure_members_low_on_space{job="tenure"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} members have a full disk, or a state above the quota"
          description: Puts are refused when too few others have space. `tenure alarm list` names the members.
      - alert: TenureQuotaNearlyUsed
        expr: tenure_space_used_bytes{job="tenure", limit="quota"} / tenure_space_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the state of {{ $labels.instance }} takes more than 80 % of the quota"
          description: Compact the history (--auto-compaction-retention), delete keys, or raise --quota-backend-bytes.
      - alert: TenureTenantQuotaNearlyUsed
        # A limit of zero closes a prefix on purpose.
        expr: tenure_quota_used_bytes{job="tenure"} / (tenure_quota_limit_bytes > 0) > 0.8 or tenure_quota_used_keys{job="tenure"} / (tenure_quota_limit_keys > 0) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the {{ $labels.kind }} {{ $labels.name }} has used {{ $value | humanizePercentage }} of its quota"
          description: At the limit, its writes are refused. Find it with `tenure quota list`, and its largest keys with `tenure du`, or raise the quota.
      - alert: TenureMemoryNearlyUsed
        expr: tenure_space_used_bytes{job="tenure", limit="memory"} / tenure_space_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the index of {{ $labels.instance }} takes more than 80 % of what the smallest memory budget allows"
          description: Compact the history (--auto-compaction-retention), delete keys, or give the members more memory.
      - alert: TenureDiskNearlyUsed
        expr: tenure_space_used_bytes{job="tenure", limit="disk"} / tenure_space_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the state of {{ $labels.instance }} takes more than 80 % of the disk space that it can use"
          description: Compact the history (--auto-compaction-retention), delete keys, or free or enlarge the volume.
      - alert: TenureDiskFillingUp
        # The limit falls when other programs fill the volume.
        expr: predict_linear(tenure_space_limit_bytes{job="tenure", limit="disk"}[1h], 4 * 3600) < tenure_space_used_bytes
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "at this rate, the volume of {{ $labels.instance }} is full within four hours"
          description: Find out what else writes to the volume, or enlarge it.
      - alert: TenureBackupNotUploaded
        expr: tenure_backup_uploaded_age_seconds{job="tenure"} > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the last upload to the continuous backup is {{ $value | humanizeDuration }} old"
          description: The leader cannot upload, has no --backup-url, or a clock is wrong. Its log says why.
      - alert: TenureBackupStale
        expr: tenure_backup_age_seconds{job="tenure"} > 300
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "the newest moment that the continuous backup can restore is {{ $value | humanizeDuration }} old"
          description: Later writes were not uploaded, cannot be read back, or lack a snapshot. The leader's log says why.
      - alert: TenureBackupProblem
        expr: tenure_backup_problem{job="tenure"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "the continuous backup has the problem '{{ $labels.kind }}' on {{ $labels.instance }}"
          description: The log of that member says why; for 'replay', the output of `tenure backup verify` does.
      - alert: TenureBackupNotReplayed
        expr: tenure_backup_replayed_age_seconds{job="tenure"} > 259200
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the continuous backup has not been replayed for {{ $value | humanizeDuration }}"
          description: Check tenure-backup-verify.timer or the chart's CronJob, which run `tenure backup verify --record`.
      - alert: TenureBackupGap
        # A rollback is counted before the process is first scraped, so increase() misses it.
        # The last clause covers that case.
        expr: tenure_backup_has_gap{job="tenure"} > 0 or increase(tenure_backup_gaps_total{job="tenure"}[1h]) > 0 or tenure_backup_gaps_total{job="tenure"} > 0 and time() - process_start_time_seconds < 3600
        labels: { severity: warning }
        annotations:
          summary: "the continuous backup has a gap"
          description: Some moments cannot be restored; `tenure backup list` shows which. The log of {{ $labels.instance }} says why.
      - alert: TenureCertificateExpiresSoon
        # The last 30 days, or the last tenth of a shorter lifetime, as for the warning in the log.
        expr: (tenure_certificate_expiry_timestamp_seconds{job="tenure"} - time() >= 0) < clamp_max((tenure_certificate_expiry_timestamp_seconds{job="tenure"} - tenure_certificate_start_timestamp_seconds{job="tenure"}) / 10, 30 * 86400)
        labels: { severity: warning }
        annotations:
          summary: "the {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Replace its file, which the member reloads without a restart. The log names the certificate.
      - alert: TenureCertificateInvalid
        expr: tenure_certificate_expiry_timestamp_seconds{job="tenure"} < time() or tenure_certificate_start_timestamp_seconds{job="tenure"} > time()
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the {{ $labels.use }} certificate of {{ $labels.instance }} has expired, or is not valid yet"
          description: New connections that depend on it fail. The log names the certificate.
      - alert: TenureSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write"
          description: Writes wait for the disks of a majority, and a leader with such a disk gives up its office.
      - alert: TenureAuditLogLosesLines
        expr: increase(tenure_audit_lost_lines_total{job="tenure"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "the audit log of {{ $labels.instance }} has a gap"
          description: Its volume is full or too slow. The member keeps serving.
      - alert: TenureCallsFail
        expr: sum by (instance) (rate(grpc_server_handled_total{job="tenure", grpc_code=~"Unavailable|DeadlineExceeded|ResourceExhausted|Internal|DataLoss"}[5m])) > 0.05 * sum by (instance) (rate(grpc_server_handled_total{job="tenure"}[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} fails more than one call in twenty"
          description: Its log names the reasons.
      - alert: TenureFewPlacesForClients
        expr: tenure_clients{job="tenure"} > 0.9 * tenure_max_clients{job="tenure"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} clients are connected to {{ $labels.instance }}, and more will soon have to wait"
          description: Raise the limit of open files (LimitNOFILE= in the unit).
