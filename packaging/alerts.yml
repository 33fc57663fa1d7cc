# Alerts for Prometheus: load with `rule_files`. Every metric named here is one that the daemon or the archive's agent
# exports; a test compares. Scrapes are expected every 30 seconds or oftener. `job="etcd"` is the members' scrape.
groups:
  - name: etcd
    rules:
      - alert: EtcdMembersDown
        expr: count by (job) (up{job="etcd"} == 0) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} member(s) of {{ $labels.job }} cannot be scraped"
      - alert: EtcdQuorumLost
        # A sum is 0 when all are down; a count of those that are up would be nothing, and never below anything.
        expr: sum by (job) (up{job="etcd"}) < (count by (job) (up{job="etcd"}) + 1) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no majority of members left; nothing can be written"
      # Where targets are discovered, members that are gone are no longer scraped.
      - alert: EtcdNotScraped
        expr: absent(up{job="etcd"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus knows no member of {{ $labels.job }}: none runs, or the scrape has another name"
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="etcd"}[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value }} new leaders within 15 minutes; check disks and network"
      - alert: EtcdProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job="etcd"}[15m]) * 900 > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} writes failed within 15 minutes"
      - alert: EtcdSyncSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of WAL syncs is {{ $value }} s"
      - alert: EtcdSyncVerySlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of WAL syncs is {{ $value }} s"
      - alert: EtcdCommitSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job="etcd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of state commits is {{ $value }} s"
      - alert: EtcdDiskSlow
        expr: etcd_rs_disk_slow{job="etcd"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk is slower than the election timeout"
      - alert: EtcdDiskFull
        expr: etcd_rs_disk_space_low{job="etcd"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk is nearly full, writes are refused"
      - alert: EtcdQuotaNearlyUsed
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: more than 85 % of the space quota is used; compact, or raise --quota-backend-bytes"
      - alert: EtcdQuotaUsed
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 0.95
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: more than 95 % of the space quota is used; soon nothing can be written"
      - alert: EtcdCorrupt
        expr: etcd_server_healthcheck{job="etcd", name="data_corruption"} == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: an alarm CORRUPT is raised; members hold different data, and writes are refused until it is disarmed"
      - alert: EtcdMembersDiffer
        expr: etcd_rs_peers_with_different_data{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: another member holds different data; the log names it, and says what to do"
      - alert: EtcdDifferingStoreKept
        expr: etcd_rs_differing_stores_set_aside{job="etcd"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a store that differed was replaced; it may hold lost writes, so look at it before you delete it from set-aside"
      - alert: EtcdSecondProcess
        expr: increase(etcd_rs_peer_second_process_refusals_total{job="etcd"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a second process has run under the ID of a member; the log has its address"
      - alert: EtcdStoreDamaged
        expr: etcd_rs_store_damaged{job="etcd"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a file of the store is damaged; `etcdctl doctor` says what to do"
      - alert: EtcdStoreRepaired
        expr: etcd_rs_damaged_stores_set_aside{job="etcd"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a damaged store was replaced; check the disk, then delete that store from set-aside"
      - alert: EtcdFilesNearlyUsed
        expr: process_open_fds{job="etcd"} / process_max_fds{job="etcd"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: more than 80 % of the limit of open files is used"
      - alert: EtcdRequestsFail
        expr: >-
          sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="etcd", grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="etcd"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: more than 5 % of {{ $labels.grpc_method }} requests fail"

  # Limits that were set with `etcdctl limit`. Without any, none of these fires.
  - name: etcd-limits
    rules:
      - alert: EtcdClientRefused
        expr: sum by (job, kind, name) (rate(etcd_rs_limit_rate_exceeded_total{job="etcd", action="refused"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} is over its rate limit: {{ $value }} requests a second are refused; see etcdctl top"
      - alert: EtcdClientOverItsRate
        expr: sum by (job, kind, name, action) (rate(etcd_rs_limit_rate_exceeded_total{job="etcd", action!="refused"}[5m])) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} has been over its rate limit for 30 minutes, and is {{ $labels.action }}"
      - alert: EtcdPrefixQuotaNearlyUsed
        expr: max by (job, prefix) (etcd_rs_limit_quota_used_bytes{job="etcd"} / etcd_rs_limit_quota_bytes{job="etcd"}) > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.prefix }} uses more than 85 % of its quota; etcdctl du shows what takes the space"
      - alert: EtcdPrefixQuotaRefusesWrites
        expr: sum by (job, prefix) (increase(etcd_rs_limit_quota_exceeded_total{job="etcd", action="refused"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.prefix }} has reached its quota and refuses writes; delete keys there, or raise it with etcdctl limit set"

  - name: etcd-tls
    rules:
      - alert: EtcdCertificateEndsIn30Days
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 30 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in {{ $value }} days"
      - alert: EtcdCertificateEndsIn14Days
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 14 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in {{ $value }} days"
      - alert: EtcdCertificateEndsIn7Days
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 7 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in {{ $value }} days"
      - alert: EtcdCertificateEndsTomorrow
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 1 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in less than a day, or has expired"
      - alert: EtcdRevocationListOverdue
        expr: etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind="revocations"} < time()
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the revocation list {{ $labels.file }} is past its next update"
      - alert: EtcdClientCertificateEnds
        expr: ((etcd_rs_tls_client_certificate_first_not_after_timestamp_seconds{job="etcd"} > 0) - time()) / 86400 < 7
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a certificate that was shown to {{ $labels.listener }} listeners today expires in {{ $value }} days"
      - alert: EtcdTlsReloadFails
        expr: increase(etcd_rs_tls_reload_total{job="etcd", result="failure"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate files and keeps the old ones; the log says why"
      - alert: EtcdIssuerUnreachable
        expr: etcd_rs_tls_issuer_up{job="etcd"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach the issuer {{ $labels.issuer }}; if it reaches no issuer, its certificates will expire"
      - alert: EtcdHandshakesFail
        expr: sum by (job, instance, listener, reason) (rate(etcd_rs_tls_handshake_failures_total{job="etcd"}[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} handshakes a second fail on the {{ $labels.listener }} port: {{ $labels.reason }}"
      - alert: EtcdMemberNotEncrypted
        expr: etcd_rs_encryption_at_rest{job="etcd"} == 0 and on (job) max by (job) (etcd_rs_encryption_at_rest{job="etcd"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stores its data in plaintext, while other members encrypt theirs"
      - alert: EtcdPlaintext
        expr: etcd_rs_network_plaintext_listeners{job="etcd"} > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} serves {{ $labels.listener }} unencrypted to other machines"
      - alert: EtcdAuditLogFails
        expr: etcd_rs_audit_output_failing{job="etcd"} == 1 or increase(etcd_rs_audit_refused_requests_total{job="etcd"}[2m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log, or writes it too slowly; it will drop lines or refuse requests"
      - alert: EtcdAuditLinesDropped
        expr: increase(etcd_rs_audit_dropped_lines_total{job="etcd"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has dropped lines of its audit log"

  # The agents of `etcdctl archive run`, scraped as `job="etcd-archive"`. Without that scrape none of these fires.
  - name: etcd-archive
    rules:
      - alert: EtcdArchiveAgentsDown
        expr: sum by (job) (up{job="etcd-archive"}) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "no agent of {{ $labels.job }} can be scraped; changes may not be backed up"
      - alert: EtcdArchiveAgentUnhealthy
        expr: etcd_rs_archive_healthy{job="etcd-archive"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot archive; its /health and its log say why"
      - alert: EtcdArchiveLags
        expr: etcd_rs_archive_lag_seconds{job="etcd-archive"} > 30 and etcd_rs_archive_active{job="etcd-archive"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the changes of the last {{ $value }} s cannot be restored from the archive"
      - alert: EtcdArchiveStalled
        expr: time() - max by (job) (etcd_rs_archive_last_success_timestamp_seconds{job="etcd-archive"}) > 900
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} cannot restore the last 15 minutes; the agents' logs say why"
      # Four times the default of --snapshot-interval. The first snapshot of a large store takes a while.
      - alert: EtcdArchiveSnapshotOld
        expr: time() - max by (job) (etcd_rs_archive_last_snapshot_timestamp_seconds{job="etcd-archive"}) > 86400
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has archived no snapshot for a day; restores get slower and the archive grows"
      - alert: EtcdArchivePruneFails
        expr: increase(etcd_rs_archive_failures_total{job="etcd-archive", operation=~"prune|merge"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot delete or merge old objects of the archive; its log says why"
      - alert: EtcdArchiveNewTimeline
        expr: increase(etcd_rs_archive_timelines_started_total{job="etcd-archive"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} began a new timeline; etcdctl archive list shows what cannot be restored"
