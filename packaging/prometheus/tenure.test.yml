# Tests of the alerts: a healthy cluster raises none, and each problem raises its own alert.
# Run them with `promtool test rules tenure.test.yml`.
rule_files: [tenure.rules.yml]
evaluation_interval: 1m
tests:
  - name: all is well
    interval: 1m
    input_series:
      - { series: 'up{job="tenure", instance="n1"}', values: "1x30" }
      - { series: 'etcd_server_has_leader{job="tenure", instance="n1"}', values: "1x30" }
      - { series: 'etcd_server_leader_changes_seen_total{job="tenure", instance="n1"}', values: "1x30" }
      - { series: 'tenure_peer_relayed{job="tenure", instance="n1", To="2"}', values: "0x30" }
      - { series: 'tenure_refuses_puts{job="tenure", instance="n1"}', values: "0x30" }
      - { series: 'tenure_members_low_on_space{job="tenure", instance="n1"}', values: "0x30" }
      - { series: 'tenure_space_used_bytes{job="tenure", instance="n1", limit="quota"}', values: "70x30" }
      - { series: 'tenure_space_limit_bytes{job="tenure", instance="n1", limit="quota"}', values: "100x30" }
      - { series: 'tenure_space_used_bytes{job="tenure", instance="n1", limit="memory"}', values: "70x30" }
      - { series: 'tenure_space_limit_bytes{job="tenure", instance="n1", limit="memory"}', values: "100x30" }
      - { series: 'tenure_space_used_bytes{job="tenure", instance="n1", limit="disk"}', values: "70x30" }
      - { series: 'tenure_space_limit_bytes{job="tenure", instance="n1", limit="disk"}', values: "100x30" }
      - { series: 'grpc_server_handled_total{job="tenure", instance="n1", grpc_code="OK"}', values: "0+60x30" }
      - { series: 'grpc_server_handled_total{job="tenure", instance="n1", grpc_code="Unavailable"}', values: "0+1x30" }
      - { series: 'tenure_clients{job="tenure", instance="n1"}', values: "50x30" }
      - { series: 'tenure_max_clients{job="tenure", instance="n1"}', values: "100x30" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 30m, exp_samples: [] }
  - name: nothing is
    interval: 1m
    input_series:
      - { series: 'up{job="tenure", instance="n1"}', values: "0x30" }
      - { series: 'etcd_server_has_leader{job="tenure", instance="n1"}', values: "0x30" }
      - { series: 'etcd_server_leader_changes_seen_total{job="tenure", instance="n1"}', values: "0+1x30" }
      - { series: 'tenure_peer_relayed{job="tenure", instance="n1", To="2"}', values: "1x30" }
      - { series: 'tenure_refuses_puts{job="tenure", instance="n1"}', values: "1x30" }
      - { series: 'tenure_backup_age_seconds{job="tenure", instance="n1"}', values: "0+60x30" }
      - { series: 'tenure_backup_uploaded_age_seconds{job="tenure", instance="n1"}', values: "0+60x30" }
      - { series: 'tenure_backup_replayed_age_seconds{job="tenure", instance="n1"}', values: "259200+60x30" }
      - { series: 'tenure_backup_problem{job="tenure", instance="n1", kind="unreadable"}', values: "1x30" }
      - { series: 'tenure_backup_gaps_total{job="tenure", instance="n1"}', values: "0x10 1x20" }
      - { series: 'tenure_members_low_on_space{job="tenure", instance="n1"}', values: "2x30" }
      - { series: 'tenure_space_used_bytes{job="tenure", instance="n1", limit="quota"}', values: "90x30" }
      - { series: 'tenure_space_limit_bytes{job="tenure", instance="n1", limit="quota"}', values: "100x30" }
      - { series: 'tenure_space_used_bytes{job="tenure", instance="n1", limit="memory"}', values: "90x30" }
      - { series: 'tenure_space_limit_bytes{job="tenure", instance="n1", limit="memory"}', values: "100x30" }
      - { series: 'tenure_space_used_bytes{job="tenure", instance="n1", limit="disk"}', values: "90x30" }
      - { series: 'tenure_space_limit_bytes{job="tenure", instance="n1", limit="disk"}', values: "130-1x30" }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure", instance="n1", le="0.512"}', values: "0x30" }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure", instance="n1", le="1.024"}', values: "0+9x30" }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="tenure", instance="n1", le="+Inf"}', values: "0+9x30" }
      - { series: 'grpc_server_handled_total{job="tenure", instance="n1", grpc_code="OK"}', values: "0+60x30" }
      - { series: 'grpc_server_handled_total{job="tenure", instance="n1", grpc_code="Unavailable"}', values: "0+9x30" }
      - { series: 'tenure_clients{job="tenure", instance="n1"}', values: "95x30" }
      - { series: 'tenure_max_clients{job="tenure", instance="n1"}', values: "100x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TenureMemberDown"}', value: 1 }
          - { labels: '{alertname="TenureNoLeader"}', value: 1 }
          - { labels: '{alertname="TenureLinkBroken"}', value: 1 }
          - { labels: '{alertname="TenureManyLeaderChanges"}', value: 1 }
          - { labels: '{alertname="TenurePutsRefused"}', value: 1 }
          - { labels: '{alertname="TenureMemberLowOnSpace"}', value: 1 }
          - { labels: '{alertname="TenureQuotaNearlyUsed"}', value: 1 }
          - { labels: '{alertname="TenureMemoryNearlyUsed"}', value: 1 }
          - { labels: '{alertname="TenureDiskNearlyUsed"}', value: 1 }
          - { labels: '{alertname="TenureDiskFillingUp"}', value: 1 }
          - { labels: '{alertname="TenureBackupStale"}', value: 1 }
          - { labels: '{alertname="TenureBackupNotUploaded"}', value: 1 }
          - { labels: '{alertname="TenureBackupNotReplayed"}', value: 1 }
          - { labels: '{alertname="TenureBackupProblem"}', value: 1 }
          - { labels: '{alertname="TenureBackupGap"}', value: 1 }
          - { labels: '{alertname="TenureSlowDisk"}', value: 1 }
          - { labels: '{alertname="TenureCallsFail"}', value: 1 }
          - { labels: '{alertname="TenureFewPlacesForClients"}', value: 1 }
  - name: a quota is reported before either of its limits is reached
    interval: 1m
    input_series:
      - { series: 'tenure_quota_used_bytes{job="tenure", kind="prefix", name="/large/"}', values: "90x10" }
      - { series: 'tenure_quota_limit_bytes{job="tenure", kind="prefix", name="/large/"}', values: "100x10" }
      - { series: 'tenure_quota_used_keys{job="tenure", kind="subtree", name="/many"}', values: "90x10" }
      - { series: 'tenure_quota_limit_keys{job="tenure", kind="subtree", name="/many"}', values: "100x10" }
      - { series: 'tenure_quota_used_bytes{job="tenure", kind="prefix", name="/small/"}', values: "70x10" }
      - { series: 'tenure_quota_limit_bytes{job="tenure", kind="prefix", name="/small/"}', values: "100x10" }
      - { series: 'tenure_quota_used_keys{job="tenure", kind="prefix", name="/closed/"}', values: "1x10" }
      - { series: 'tenure_quota_limit_keys{job="tenure", kind="prefix", name="/closed/"}', values: "0x10" }
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TenureTenantQuotaNearlyUsed", name="/large/"}', value: 1 }
          - { labels: '{alertname="TenureTenantQuotaNearlyUsed", name="/many"}', value: 1 }
  - name: a gap is reported although no counter has been seen to increase
    interval: 1m
    input_series:
      - { series: 'tenure_backup_has_gap{job="tenure", instance="listed"}', values: "1x120" }
      - { series: 'tenure_backup_gaps_total{job="tenure", instance="rolled-back"}', values: "1x120" }
      - { series: 'process_start_time_seconds{job="tenure", instance="rolled-back"}', values: "0x120" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="TenureBackupGap"})
        eval_time: 5m
        exp_samples:
          - { labels: '{instance="listed"}', value: 1 }
          - { labels: '{instance="rolled-back"}', value: 1 }
      - expr: count by (instance) (ALERTS{alertname="TenureBackupGap"})
        eval_time: 2h
        exp_samples:
          - { labels: '{instance="listed"}', value: 1 }
  - name: a certificate is reported near the end of its lifetime, and outside it
    interval: 1m
    input_series:
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure", instance="31-days-of-years", use="peer"}', values: "-86400000x10" }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure", instance="31-days-of-years", use="peer"}', values: "2678400x10" }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure", instance="29-days-of-years", use="peer"}', values: "-86400000x10" }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure", instance="29-days-of-years", use="peer"}', values: "2505600x10" }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure", instance="8-hours-of-24", use="peer"}', values: "-57600x10" }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure", instance="8-hours-of-24", use="peer"}', values: "28800x10" }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure", instance="2-hours-of-24", use="peer"}', values: "-79200x10" }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure", instance="2-hours-of-24", use="peer"}', values: "7200x10" }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure", instance="expired", use="peer"}', values: "-86400x10" }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure", instance="expired", use="peer"}', values: "60x10" }
      - { series: 'tenure_certificate_start_timestamp_seconds{job="tenure", instance="early", use="peer"}', values: "86400x10" }
      - { series: 'tenure_certificate_expiry_timestamp_seconds{job="tenure", instance="early", use="peer"}', values: "8640000x10" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TenureCertificateExpiresSoon", instance="29-days-of-years"}', value: 1 }
          - { labels: '{alertname="TenureCertificateExpiresSoon", instance="2-hours-of-24"}', value: 1 }
          - { labels: '{alertname="TenureCertificateInvalid", instance="expired"}', value: 1 }
          - { labels: '{alertname="TenureCertificateInvalid", instance="early"}', value: 1 }
