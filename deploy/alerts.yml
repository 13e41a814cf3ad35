# Prometheus alerting rules. List this file under rule_files, and name the scrape job paxoskv.
# By default a node serves metrics only on loopback. To change that, set for example listen_http = "10.0.0.1:7501".
#
#   scrape_configs:
#     - job_name: paxoskv
#       scheme: https
#       tls_config: {ca_file: /etc/prometheus/paxoskv-ca.pem}
#       static_configs: [{targets: ["10.0.0.1:7501", "10.0.0.2:7501", "10.0.0.3:7501"]}]
#
# ca_file is the nodes' ca.pem. No client certificate is needed. For nodes without TLS, omit scheme and tls_config.
# These are the targets of `paxoskv docs deployment`. The header of each file for Compose or Kubernetes has its own.

groups:
  - name: paxoskv
    rules:
      - alert: PaxoskvNoLeader
        expr: 'max by (job) (paxoskv_server_has_leader) == 0'
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: 'no leader'
          description: 'Too few nodes are running or connected. Start them, and check the links between their peer ports.'
      - alert: PaxoskvNoWrites
        expr: 'paxoskv_server_is_leader == 1 and paxoskv_server_can_write == 0'
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: 'the leader completes no writes'
          description: 'Too many disks hang or are full. `paxoskv doctor` names them.'
      - alert: PaxoskvNoNodeMayFail
        expr: 'max by (job) (paxoskv_server_failure_tolerance) == 0 and on (job) max by (job) (paxoskv_server_failure_tolerance_max) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'no node may fail'
          description: 'One more failure will stop writes. `paxoskv doctor` shows which node is down, behind or unreachable.'
      - alert: PaxoskvNodeAway
        expr: 'up{job="paxoskv"} == 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'a node is down'
          description: 'Start it. Another failure may stop the cluster.'
      - alert: PaxoskvNodeUnhealthy
        expr: 'paxoskv_server_healthy == 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'a node is unhealthy'
          description: '`paxoskv status` shows the cause. Free space on a full disk. Damaged records are repaired from peers automatically.'
      - alert: PaxoskvLeaderChanges
        expr: 'increase(paxoskv_server_leader_changes_seen_total[15m]) > 3'
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: 'the leader changes often'
          description: 'A node is paused, overloaded or poorly connected. Look for slow disks, stalls and slow links.'
      - alert: PaxoskvSlowDisk
        expr: 'histogram_quantile(0.99, rate(paxoskv_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.025'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'a disk is slow'
          description: 'Every write waits for the disk. Give the node a dedicated disk with fast syncs.'
      - alert: PaxoskvStandsStill
        expr: 'increase(paxoskv_loop_stalls_total[5m]) > 5'
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: 'a node stalls'
          description: 'Its machine is short of CPU or memory, or is swapping.'
      - alert: PaxoskvSlowLink
        expr: 'histogram_quantile(0.99, rate(paxoskv_network_peer_round_trip_time_seconds_bucket[5m])) > 0.1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'a link is slow'
          description: 'Elections start after 0.4 s. Fix the link, or raise `election_timeout_s`.'
      # Prometheus scrapes each node at a different moment, so a node is compared with where the others were a minute ago.
      - alert: PaxoskvNodeBehind
        expr: 'paxoskv_server_proposals_applied_total < on (job) group_left () (max by (job) (paxoskv_server_proposals_committed_total offset 1m) - 1000)'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'a node is behind'
          description: 'It catches up automatically unless its disk or link is too slow.'
      - alert: PaxoskvDiskFillsUp
        expr: 'paxoskv_disk_free_bytes < (paxoskv_disk_journal_bytes + paxoskv_disk_checkpoint_bytes) / 4 + 64e6'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'a disk is filling up'
          description: 'Free some space. A node with a full disk accepts no writes.'
      - alert: PaxoskvStoreFillsUp
        expr: 'max by (job) (paxoskv_server_quota_used_bytes / paxoskv_server_quota_backend_bytes) >= 0.8'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'the store uses 80 % of its quota'
          description: '`paxoskv doctor` shows what takes the room, and names the smallest node. Delete some of it, or give the nodes more memory or a higher `quota_bytes`.'
      - alert: PaxoskvStoreFull
        expr: 'max by (job) (paxoskv_server_quota_used_bytes / paxoskv_server_quota_backend_bytes) >= 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'the store is full'
          description: 'Writes that add data are refused. They resume when you delete keys, or raise the memory or `quota_bytes` of the nodes.'
      - alert: PaxoskvManyWatches
        expr: 'paxoskv_mvcc_watchers / paxoskv_mvcc_watchers_max >= 0.8'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'a node has 80 % of the watches that it allows'
          description: 'Look for a client that leaks them with `paxoskv clients list`. If there is none, raise `watches_max`.'
      - alert: PaxoskvManyConnections
        expr: >-
          paxoskv_network_client_connections / paxoskv_network_connections_max >= 0.8
          or paxoskv_network_grpc_connections / paxoskv_network_connections_max >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'a node has 80 % of the connections that it allows'
          description: 'Look for a client that leaks them with `paxoskv clients list`. If there is none, raise `connections_max`.'
      # These two stay silent while a quarter of the lifetime is left.
      - alert: PaxoskvCertificateEnds
        expr: >-
          paxoskv_tls_certificate_end_timestamp_seconds{certificate="node"} - time() < 14 * 86400
          unless paxoskv_tls_certificate_end_timestamp_seconds - time()
          >= (paxoskv_tls_certificate_end_timestamp_seconds - paxoskv_tls_certificate_start_timestamp_seconds) / 4
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: 'a certificate expires soon'
          description: 'Run `paxoskv certs renew` and copy the new file over the old one. No restart is needed.'
      - alert: PaxoskvAuthorityEnds
        expr: >-
          paxoskv_tls_certificate_end_timestamp_seconds{certificate=~"authority|later_authority"} - time() < 60 * 86400
          unless paxoskv_tls_certificate_end_timestamp_seconds - time()
          >= (paxoskv_tls_certificate_end_timestamp_seconds - paxoskv_tls_certificate_start_timestamp_seconds) / 4
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: 'a CA expires soon'
          description: 'Renew it as described in `paxoskv docs security`, or replace it as in `paxoskv docs repairs`. No restart is needed. All clients are refused once it expires.'
      # A failing job is "running" during each retry, so the rule looks back. A node that is behind sees old records.
      - alert: PaxoskvJobInTrouble
        expr: 'max by (job, state) (max_over_time(paxoskv_jobs{state=~"failed|hung|overdue"}[2m]) and on (job, instance) paxoskv_server_is_leader == 1) > 0'
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: 'a job has failed, hangs or is overdue'
          description: '`paxoskv jobs` names it. Check its workers, or run `paxoskv jobs forget NAME` if it is no longer needed.'
      - alert: PaxoskvQueueInTrouble
        expr: 'max by (job, state) (paxoskv_queues_with_items and on (job, instance) paxoskv_server_is_leader == 1) > 0'
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: 'a queue has lost its workers, or has parked or failing items, a hung run or an unreadable schedule'
          description: 'The `state` label says which, and `paxoskv doctor` names the queue. If items are overdue, start or upgrade workers. `paxoskv queues list NAME --items` shows the errors of items.'
      - alert: PaxoskvRequestsFail
        expr: 'sum by (job, outcome) (rate(paxoskv_server_client_requests_total{outcome!~"ok|compacted|future_revision"}[5m])) > 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'requests are failing'
          description: 'The `outcome` label shows the cause. For `overloaded`, send fewer or smaller writes, or use faster disks and links. If `paxoskv limit list` shows that a limit is reached, raise it with `paxoskv limit set`.'
