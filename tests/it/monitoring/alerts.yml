# Test cases for `promtool test rules`, which alerts.rs runs.
rule_files: [../../../packaging/alerts.yml]
evaluation_interval: 30s
tests:
  - name: all members are up
    interval: 30s
    input_series: &all
      - {series: 'up{job="etcd", instance="a"}', values: 1x20}
      - {series: 'up{job="etcd", instance="b"}', values: 1x20}
      - {series: 'up{job="etcd", instance="c"}', values: 1x20}
      - {series: 'etcd_rs_tls_reload_total{job="etcd", instance="a", result="failure"}', values: 0x20}
    promql_expr_test: [{expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 8m}]
  - name: the audit log fails and drops lines
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x20}
      - {series: 'etcd_rs_audit_output_failing{job="etcd", instance="a"}', values: 0x2 1x17}
      - {series: 'etcd_rs_audit_dropped_lines_total{job="etcd", instance="a"}', values: 0x4 9x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="EtcdAuditLogFails"}', value: 1}
          - {labels: '{alertname="EtcdAuditLinesDropped"}', value: 1}
  - name: one member is left in plaintext
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x70}
      - {series: 'etcd_rs_encryption_at_rest{job="etcd", instance="a", master_key_id="1f"}', values: 1x70}
      - {series: 'etcd_rs_encryption_at_rest{job="etcd", instance="b"}', values: 0x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m}
      - {expr: *firing, eval_time: 62m, exp_samples: [{labels: '{alertname="EtcdMemberNotEncrypted"}', value: 1}]}
  - name: one of three is down
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x20}
      - {series: 'up{job="etcd", instance="b"}', values: 1x20}
      - {series: 'up{job="etcd", instance="c"}', values: 0x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: [{labels: '{alertname="EtcdMembersDown"}', value: 1}]}
  - name: two of three are down
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x20}
      - {series: 'up{job="etcd", instance="b"}', values: 0x20}
      - {series: 'up{job="etcd", instance="c"}', values: 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples: &lost
          - {labels: '{alertname="EtcdMembersDown"}', value: 1}
          - {labels: '{alertname="EtcdQuorumLost"}', value: 1}
  - name: all are down
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 0x20}
      - {series: 'up{job="etcd", instance="b"}', values: 0x20}
      - {series: 'up{job="etcd", instance="c"}', values: 0x20}
    promql_expr_test: [{expr: *firing, eval_time: 8m, exp_samples: *lost}]
  - name: the only member is down
    interval: 30s
    input_series: [{series: 'up{job="etcd", instance="a"}', values: 0x20}]
    promql_expr_test: [{expr: *firing, eval_time: 8m, exp_samples: *lost}]
  - name: no member is scraped
    interval: 30s
    input_series: [{series: 'up{job="other", instance="a"}', values: 1x20}]
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: [{labels: '{alertname="EtcdNotScraped"}', value: 1}]}
  - name: certificate files are refused once
    interval: 30s
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x20}
      - {series: 'etcd_rs_tls_reload_total{job="etcd", instance="a", result="failure"}', values: 0x10 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: [{labels: '{alertname="EtcdTlsReloadFails"}', value: 1}]}
  - name: one of two issuers stays down
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x30}
      - {series: 'etcd_rs_tls_issuer_up{job="etcd", instance="a", issuer="https://a:2382"}', values: 1x5 0x2 1x23}
      - {series: 'etcd_rs_tls_issuer_up{job="etcd", instance="a", issuer="https://b:2382"}', values: 1x5 0x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="EtcdIssuerUnreachable"}', value: 1}]}
  - name: one agent archives, one stands by and one is down
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x40}
      - {series: 'up{job="etcd-archive", instance="a"}', values: 1x40}
      - {series: 'up{job="etcd-archive", instance="b"}', values: 1x40}
      - {series: 'up{job="etcd-archive", instance="c"}', values: 0x40}
      - {series: 'etcd_rs_archive_active{job="etcd-archive", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_archive_active{job="etcd-archive", instance="b"}', values: 0x40}
      - {series: 'etcd_rs_archive_lag_seconds{job="etcd-archive", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_archive_lag_seconds{job="etcd-archive", instance="b"}', values: 0+60x40}
      - {series: 'etcd_rs_archive_last_success_timestamp_seconds{job="etcd-archive", instance="a"}', values: 0+60x40}
      - {series: 'etcd_rs_archive_last_success_timestamp_seconds{job="etcd-archive", instance="b"}', values: 0x40}
      - {series: 'etcd_rs_archive_last_snapshot_timestamp_seconds{job="etcd-archive", instance="a"}', values: 0x40}
      - {series: 'etcd_rs_archive_timelines_started_total{job="etcd-archive", instance="a"}', values: 1x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 35m
  - name: all agents are down
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x40}
      - {series: 'up{job="etcd-archive", instance="a"}', values: 0x40}
      - {series: 'up{job="etcd-archive", instance="b"}', values: 0x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="EtcdArchiveAgentsDown"}', value: 1}
  - name: an agent cannot write its first heartbeat
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_archive_active{job="etcd-archive", instance="a"}', values: 0x40}
      - {series: 'etcd_rs_archive_healthy{job="etcd-archive", instance="a"}', values: 0x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="EtcdArchiveAgentUnhealthy"}', value: 1}
  - name: the archive is unreachable
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_archive_active{job="etcd-archive", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_archive_lag_seconds{job="etcd-archive", instance="a"}', values: 0+60x40}
      - {series: 'etcd_rs_archive_last_success_timestamp_seconds{job="etcd-archive", instance="a"}', values: 0x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="EtcdArchiveLags"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EtcdArchiveLags"}', value: 1}
          - {labels: '{alertname="EtcdArchiveStalled"}', value: 1}
  - name: the last snapshot is a day old
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_archive_last_snapshot_timestamp_seconds{job="etcd-archive", instance="a"}', values: '-90000x40'}
    promql_expr_test:
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="EtcdArchiveSnapshotOld"}', value: 1}
  - name: pruning fails and a timeline begins
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_archive_failures_total{job="etcd-archive", instance="a", operation="prune"}', values: 0x4 1x35}
      - {series: 'etcd_rs_archive_timelines_started_total{job="etcd-archive", instance="a"}', values: 1x4 2x35}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="EtcdArchivePruneFails"}', value: 1}
          - {labels: '{alertname="EtcdArchiveNewTimeline"}', value: 1}
  - name: clients exceed their rates
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x40}
      - {series: 'etcd_rs_limit_rate_exceeded_total{job="etcd", instance="a", kind="user", name="flood", action="refused"}', values: 0+60x40}
      - {series: 'etcd_rs_limit_rate_exceeded_total{job="etcd", instance="b", kind="user", name="flood", action="refused"}', values: 0+60x40}
      - {series: 'etcd_rs_limit_rate_exceeded_total{job="etcd", instance="a", kind="user", name="burst", action="refused"}', values: 0x8 50x31}
      - {series: 'etcd_rs_limit_rate_exceeded_total{job="etcd", instance="a", kind="certificate", name="trial", action="logged"}', values: 0+60x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m}
      - {expr: *firing, eval_time: 12m, exp_samples: [{labels: '{alertname="EtcdClientRefused"}', value: 1}]}
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="EtcdClientRefused"}', value: 1}
          - {labels: '{alertname="EtcdClientOverItsRate"}', value: 1}
  - name: a prefix fills its quota
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x30}
      - {series: 'etcd_rs_limit_quota_bytes{job="etcd", instance="a", prefix="/a/"}', values: 100x30}
      - {series: 'etcd_rs_limit_quota_used_bytes{job="etcd", instance="a", prefix="/a/"}', values: 90x30}
      - {series: 'etcd_rs_limit_quota_exceeded_total{job="etcd", instance="a", prefix="/a/", action="refused"}', values: 0x19 3x10}
      - {series: 'etcd_rs_limit_quota_bytes{job="etcd", instance="a", prefix="/b/"}', values: 100x30}
      - {series: 'etcd_rs_limit_quota_used_bytes{job="etcd", instance="a", prefix="/b/"}', values: 80x30}
      - {series: 'etcd_rs_limit_quota_exceeded_total{job="etcd", instance="a", prefix="/b/", action="logged"}', values: 0+1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="EtcdPrefixQuotaNearlyUsed"}', value: 1}]}
      - expr: *firing
        eval_time: 22m
        exp_samples:
          - {labels: '{alertname="EtcdPrefixQuotaNearlyUsed"}', value: 1}
          - {labels: '{alertname="EtcdPrefixQuotaRefusesWrites"}', value: 1}
  - name: a store is damaged, and then replaced
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x20}
      - {series: 'etcd_rs_store_damaged{job="etcd", instance="a"}', values: 0x4 1x4 0x10}
      - {series: 'etcd_rs_damaged_stores_set_aside{job="etcd", instance="a"}', values: 0x9 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m}
      - {expr: *firing, eval_time: 7m, exp_samples: [{labels: '{alertname="EtcdStoreDamaged"}', value: 1}]}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="EtcdStoreRepaired"}', value: 1}]}
  - name: watchers fill the memory for clients, and later the index does
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x60}
      - {series: 'etcd_rs_memory_limit_bytes{job="etcd", instance="a", source="cgroup"}', values: 1000x60}
      - {series: 'etcd_rs_client_memory_pool_bytes{job="etcd", instance="a"}', values: 800x44 125x15}
      - {series: 'etcd_rs_client_memory_used_bytes{job="etcd", instance="a", holder="responses"}', values: 700x14 0x45}
      - {series: 'etcd_rs_client_memory_used_bytes{job="etcd", instance="a", holder="watchers_and_calls"}', values: 0x14 450x14 0x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m}
      - {expr: *firing, eval_time: 28m, exp_samples: [{labels: '{alertname="EtcdMemoryNearlyUsed"}', value: 1}]}
      - {expr: *firing, eval_time: 40m}
      - {expr: *firing, eval_time: 58m, exp_samples: [{labels: '{alertname="EtcdMemoryNearlyUsed"}', value: 1}]}
  - name: a member differs, and later a clone of another one starts
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x30}
      - {series: 'etcd_rs_peers_with_different_data{job="etcd", instance="a"}', values: 0x4 1x4 0x20}
      - {series: 'etcd_rs_peer_second_process_refusals_total{job="etcd", instance="a"}', values: 0x11 2x18}
      - {series: 'etcd_rs_differing_stores_set_aside{job="etcd", instance="a"}', values: 0x28 1x2}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m}
      - {expr: *firing, eval_time: 7m, exp_samples: [{labels: '{alertname="EtcdMembersDiffer"}', value: 1}]}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="EtcdSecondProcess"}', value: 1}]}
      - {expr: *firing, eval_time: 28m}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="EtcdDifferingStoreKept"}', value: 1}]}
  - name: a certificate with 27 days left is reported only once its renewal is overdue
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x20}
      - {series: 'etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", file="f", kind="certificate"}', values: 2333400x20}
      - {series: 'etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd", file="f", kind="certificate"}', values: 600x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m}
      - {expr: *firing, eval_time: 12m, exp_samples: [{labels: '{alertname="EtcdCertificateEndsIn30Days"}', value: 1}]}
