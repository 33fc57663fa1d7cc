# Prometheus alerts for etcd. Load this file with `rule_files`, and scrape the members as `job="etcd"` at least every
# 30 seconds. The annotation `runbook` is the page of the manual that says what to do, as installed by the packages.
groups:
  - name: etcd
    rules:
      - alert: EtcdMembersDown
        expr: count by (job) (up{job="etcd"} == 0) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $value }} member(s) of {{ $labels.job }}"
          runbook: /usr/share/doc/etcd/docs/runbooks/member-down.md
      - alert: EtcdQuorumLost
        # A sum is 0 when all are down; a count of those that are up would be nothing, and never below anything.
        expr: sum by (job) (up{job="etcd"}) < (count by (job) (up{job="etcd"}) + 1) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: half of the members or more are down, so the cluster cannot accept writes"
          runbook: /usr/share/doc/etcd/docs/runbooks/lost-quorum.md
      # Where targets are discovered, members that are gone are no longer scraped.
      - alert: EtcdNotScraped
        expr: absent(up{job="etcd"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no targets for the job {{ $labels.job }}: no member is running, or the scrape job has another name"
          runbook: /usr/share/doc/etcd/docs/runbooks/member-down.md
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          runbook: /usr/share/doc/etcd/docs/runbooks/lost-quorum.md
      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="etcd"}[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value }} leader changes within 15 minutes; check the disks and the network"
          runbook: /usr/share/doc/etcd/docs/runbooks/slow-cluster.md
      - alert: EtcdProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job="etcd"}[15m]) * 900 > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} writes failed within 15 minutes"
          runbook: /usr/share/doc/etcd/docs/runbooks/slow-cluster.md
      - alert: EtcdSyncSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of WAL syncs is {{ $value }} s"
          runbook: /usr/share/doc/etcd/docs/runbooks/slow-cluster.md
      - alert: EtcdSyncVerySlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of WAL syncs is {{ $value }} s"
          runbook: /usr/share/doc/etcd/docs/runbooks/slow-cluster.md
      - alert: EtcdCommitSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job="etcd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of backend commits is {{ $value }} s"
          runbook: /usr/share/doc/etcd/docs/runbooks/slow-cluster.md
      - alert: EtcdDiskSlow
        expr: etcd_rs_disk_slow{job="etcd"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a WAL sync takes longer than the election timeout"
          runbook: /usr/share/doc/etcd/docs/runbooks/slow-cluster.md
      - alert: EtcdDiskFull
        expr: etcd_rs_disk_space_low{job="etcd"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk is nearly full, so the member rejects writes, or soon will"
          runbook: /usr/share/doc/etcd/docs/runbooks/disk-full.md
      - alert: EtcdQuotaNearlyUsed
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: more than 85 % of the space quota is used; compact, or raise --quota-backend-bytes"
          runbook: /usr/share/doc/etcd/docs/runbooks/quota-exceeded.md
      - alert: EtcdQuotaUsed
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 0.95
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: more than 95 % of the space quota is used; the cluster will soon reject writes"
          runbook: /usr/share/doc/etcd/docs/runbooks/quota-exceeded.md
      - alert: EtcdCorrupt
        expr: etcd_server_healthcheck{job="etcd", name="data_corruption"} == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the CORRUPT alarm is raised, so the cluster rejects writes; `etcdctl doctor` shows the cause"
          runbook: /usr/share/doc/etcd/docs/runbooks/members-differ.md
      - alert: EtcdMembersDiffer
        expr: etcd_rs_peers_with_different_data{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} and another member hold different data; the log names the other member"
          runbook: /usr/share/doc/etcd/docs/runbooks/members-differ.md
      - alert: EtcdDifferingStoreKept
        expr: etcd_rs_differing_stores_set_aside{job="etcd"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} replaced data that differed from the cluster's; check the old data in the directory set-aside for lost writes before you delete it"
          runbook: /usr/share/doc/etcd/docs/runbooks/members-differ.md
      - alert: EtcdSecondProcess
        expr: increase(etcd_rs_peer_second_process_refusals_total{job="etcd"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected a second process that uses the ID of a running member; the log has the address of that process"
          runbook: /usr/share/doc/etcd/docs/runbooks/unexpected-member.md
      - alert: EtcdStoreDamaged
        expr: etcd_rs_store_damaged{job="etcd"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a file in the data directory is damaged; run `etcdctl doctor`"
          runbook: /usr/share/doc/etcd/docs/runbooks/damaged-store.md
      - alert: EtcdStoreRepaired
        expr: etcd_rs_damaged_stores_set_aside{job="etcd"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} replaced its damaged data; check the disk, then delete the old data from the directory set-aside"
          runbook: /usr/share/doc/etcd/docs/runbooks/damaged-store.md
      - alert: EtcdFilesNearlyUsed
        expr: process_open_fds{job="etcd"} / process_max_fds{job="etcd"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of its open file limit"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md
      - alert: EtcdMemoryNearlyUsed
        expr: >-
          sum without (holder) (etcd_rs_client_memory_used_bytes{job="etcd", holder=~"watchers_and_calls|connections"})
          / etcd_rs_client_memory_pool_bytes{job="etcd"} > 0.5
          or etcd_rs_client_memory_pool_bytes{job="etcd"} / ignoring (source) etcd_rs_memory_limit_bytes{job="etcd"} < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has little memory left for clients; run `etcdctl doctor`"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md
      - alert: EtcdRequestsFail
        expr: >-
          sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="etcd", grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="etcd"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: more than 5 % of {{ $labels.grpc_method }} requests fail"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md

  # Limits that were set with `etcdctl limit`. Without any, none of these fires.
  - name: etcd-limits
    rules:
      - alert: EtcdClientRefused
        expr: sum by (job, kind, name) (rate(etcd_rs_limit_rate_exceeded_total{job="etcd", action="refused"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} is over its rate limit: {{ $value }} requests per second are rejected; see `etcdctl top`"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md
      - alert: EtcdClientOverItsRate
        expr: sum by (job, kind, name, action) (rate(etcd_rs_limit_rate_exceeded_total{job="etcd", action!="refused"}[5m])) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} has been over its rate limit for 30 minutes; the excess requests are {{ $labels.action }}"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md
      - alert: EtcdPrefixQuotaNearlyUsed
        expr: max by (job, prefix) (etcd_rs_limit_quota_used_bytes{job="etcd"} / etcd_rs_limit_quota_bytes{job="etcd"}) > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The prefix {{ $labels.prefix }} uses more than 85 % of its quota; `etcdctl du` shows which keys take the space"
          runbook: /usr/share/doc/etcd/docs/runbooks/quota-exceeded.md
      - alert: EtcdPrefixQuotaRefusesWrites
        expr: sum by (job, prefix) (increase(etcd_rs_limit_quota_exceeded_total{job="etcd", action="refused"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The prefix {{ $labels.prefix }} has reached its quota, so writes are rejected; delete keys, or raise the quota with `etcdctl limit set`"
          runbook: /usr/share/doc/etcd/docs/runbooks/quota-exceeded.md

  - name: etcd-tls
    rules:
      - alert: EtcdCertificateEndsIn30Days
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 30 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in {{ $value }} days"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdCertificateEndsIn14Days
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 14 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in {{ $value }} days"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdCertificateEndsIn7Days
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 7 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in {{ $value }} days"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdCertificateEndsTomorrow
        expr: (etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind!="revocations"} - time()) / 86400 < 1 unless etcd_rs_tls_certificate_overdue_timestamp_seconds{job="etcd"} > time()
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.kind }} {{ $labels.file }} expires in less than a day, or has expired"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdRevocationListOverdue
        expr: etcd_rs_tls_certificate_not_after_timestamp_seconds{job="etcd", kind="revocations"} < time()
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the revocation list {{ $labels.file }} has expired"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdClientCertificateEnds
        expr: ((etcd_rs_tls_client_certificate_first_not_after_timestamp_seconds{job="etcd"} > 0) - time()) / 86400 < 7
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a certificate that was presented on the {{ $labels.listener }} port within the last day expires in {{ $value }} days"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdTlsReloadFails
        expr: increase(etcd_rs_tls_reload_total{job="etcd", result="failure"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its new certificate files and still uses the old certificates; the log says why"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdIssuerUnreachable
        expr: etcd_rs_tls_issuer_up{job="etcd"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the certificate issuer {{ $labels.issuer }}; without any issuer, the member's certificates will expire"
          runbook: /usr/share/doc/etcd/docs/runbooks/certificate-expiry.md
      - alert: EtcdHandshakesFail
        expr: sum by (job, instance, listener, reason) (rate(etcd_rs_tls_handshake_failures_total{job="etcd"}[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} TLS handshakes per second fail on the {{ $labels.listener }} port: {{ $labels.reason }}"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md
      - alert: EtcdMemberNotEncrypted
        expr: etcd_rs_encryption_at_rest{job="etcd"} == 0 and on (job) max by (job) (etcd_rs_encryption_at_rest{job="etcd"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stores its data in plaintext, although other members use encryption at rest"
          runbook: /usr/share/doc/etcd/docs/runbooks/weak-security.md
      - alert: EtcdPlaintext
        expr: etcd_rs_network_plaintext_listeners{job="etcd"} > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }}: other machines can connect to the {{ $labels.listener }} port without TLS"
          runbook: /usr/share/doc/etcd/docs/runbooks/weak-security.md
      - alert: EtcdAuditLogFails
        expr: etcd_rs_audit_output_failing{job="etcd"} == 1 or increase(etcd_rs_audit_refused_requests_total{job="etcd"}[2m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: writes to the audit log fail or are too slow; the member will drop audit lines or reject requests"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md
      - alert: EtcdAuditLinesDropped
        expr: increase(etcd_rs_audit_dropped_lines_total{job="etcd"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has dropped lines of its audit log"
          runbook: /usr/share/doc/etcd/docs/runbooks/requests-rejected.md

  # The agents of `etcdctl archive run`, scraped as `job="etcd-archive"`. Without that scrape none of these fires.
  - name: etcd-archive
    rules:
      - alert: EtcdArchiveAgentsDown
        expr: sum by (job) (up{job="etcd-archive"}) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any archive agent of {{ $labels.job }}; changes may not be backed up"
          runbook: /usr/share/doc/etcd/docs/runbooks/backup-failing.md
      - alert: EtcdArchiveAgentUnhealthy
        expr: etcd_rs_archive_healthy{job="etcd-archive"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The archive agent {{ $labels.instance }} cannot back up changes; its /health endpoint and its log say why"
          runbook: /usr/share/doc/etcd/docs/runbooks/backup-failing.md
      - alert: EtcdArchiveLags
        expr: etcd_rs_archive_lag_seconds{job="etcd-archive"} > 30 and etcd_rs_archive_active{job="etcd-archive"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the changes of the last {{ $value }} s cannot be restored from the archive"
          runbook: /usr/share/doc/etcd/docs/runbooks/backup-failing.md
      - alert: EtcdArchiveStalled
        expr: time() - max by (job) (etcd_rs_archive_last_success_timestamp_seconds{job="etcd-archive"}) > 900
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the changes of the last 15 minutes are not in the archive; the archive agents' logs say why"
          runbook: /usr/share/doc/etcd/docs/runbooks/backup-failing.md
      # Four times the default of --snapshot-interval. The first snapshot of a large store takes a while.
      - alert: EtcdArchiveSnapshotOld
        expr: time() - max by (job) (etcd_rs_archive_last_snapshot_timestamp_seconds{job="etcd-archive"}) > 86400
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has archived no snapshot for a day; restores get slower and the archive grows"
          runbook: /usr/share/doc/etcd/docs/runbooks/backup-failing.md
      - alert: EtcdArchivePruneFails
        expr: increase(etcd_rs_archive_failures_total{job="etcd-archive", operation=~"prune|merge"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot delete or merge old objects of the archive; its log says why"
          runbook: /usr/share/doc/etcd/docs/runbooks/backup-failing.md
      - alert: EtcdArchiveNewTimeline
        expr: increase(etcd_rs_archive_timelines_started_total{job="etcd-archive"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The archive agent {{ $labels.instance }} started over from a new snapshot, so the archive may have a gap; `etcdctl archive list` shows what can be restored"
          runbook: /usr/share/doc/etcd/docs/runbooks/backup-failing.md
