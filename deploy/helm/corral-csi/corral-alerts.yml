# Prometheus alert rules for Corral. List this file under rule_files in prometheus.yml.
#
# Each rule's "runbook" names its section of /usr/share/doc/corral/docs/guide/troubleshooting.md. An alert about the whole
# volume has the label lock_table and fires once, however many nodes report it.
groups:
  - name: corral
    rules:
      - alert: CorralMountDown
        # A mount that was scraped within the last day, and from then on for as long as its target is down.
        expr: up == 0 and on (job, instance) (last_over_time(corral_withdrawn[1d]) or ALERTS{alertname="CorralMountDown"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The Corral mount on {{ $labels.instance }} does not reply."
          runbook: troubleshooting.md#1-check-the-cluster
      - alert: CorralNodeOut
        expr: corral_withdrawn == 1 or corral_member == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has withdrawn, or is no member of its cluster."
          runbook: troubleshooting.md#a-node-does-not-rejoin
      - alert: CorralLeaseExpired
        expr: corral_serving == 0 and corral_member == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot renew its lease, and its requests block."
          runbook: troubleshooting.md#1-check-the-cluster
      - alert: CorralStalled
        expr: corral_stalls > 0 or corral_nodes_not_recovered > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Requests on {{ $labels.instance }} block, or a dead node is not recovered."
          runbook: troubleshooting.md#1-check-the-cluster
      - alert: CorralNodeAbsent
        expr: max by (lock_table) (corral_nodes_absent * on (job, instance) group_left (lock_table) corral_mount_info) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A node of {{ $labels.lock_table }} has failed and not rejoined."
          runbook: troubleshooting.md#a-node-does-not-rejoin
      - alert: CorralNodeRejoined
        expr: (corral_last_rejoin_timestamp_seconds > 0) > time() - 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was fenced or has crashed within the last hour."
          runbook: troubleshooting.md#a-node-has-rejoined
      - alert: CorralLostChanges
        expr: corral_lost_files > 0
        labels: {severity: critical}
        annotations:
          summary: "Files on {{ $labels.instance }} may have lost changes."
          runbook: troubleshooting.md#a-node-has-rejoined
      - alert: CorralSpaceLow
        expr: max by (lock_table) (corral_space_low * on (job, instance) group_left (lock_table) corral_mount_info) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.lock_table }} is nearly full."
          runbook: troubleshooting.md#the-volume-is-full
      - alert: CorralContention
        expr: max by (lock_table) (corral_contended_files * on (job, instance) group_left (lock_table) corral_mount_info) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Files of {{ $labels.lock_table }} keep moving between nodes."
          runbook: troubleshooting.md#nodes-fight-over-a-file
      - alert: CorralFrozen
        expr: max by (lock_table) (corral_frozen * on (job, instance) group_left (lock_table) corral_mount_info) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.lock_table }} is frozen, and all writes block."
          runbook: troubleshooting.md#1-check-the-cluster
      - alert: CorralDamage
        expr: max by (lock_table) (corral_damaged_objects * on (job, instance) group_left (lock_table) corral_mount_info) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.lock_table }} is damaged."
          runbook: troubleshooting.md#other-alarms
      - alert: CorralServiceAtRisk
        expr: corral_service_problems > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a service that does not run, or could not fail over."
          runbook: troubleshooting.md#other-alarms
      - alert: CorralSlowHeartbeat
        expr: corral_heartbeat_slow == 1
        labels: {severity: warning}
        annotations:
          summary: "The heartbeats of {{ $labels.instance }} are slow, so it risks a fence."
          runbook: troubleshooting.md#the-volume-is-slow
      - alert: CorralPathDown
        expr: corral_path_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Path {{ $labels.path }} of {{ $labels.instance }} is down."
          runbook: troubleshooting.md#other-alarms
      - alert: CorralQuotaFull
        expr: max by (lock_table) (corral_full_quotas * on (job, instance) group_left (lock_table) corral_mount_info) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes to {{ $labels.lock_table }} run into a quota."
          runbook: troubleshooting.md#other-alarms
      - alert: CorralLossyLink
        expr: corral_lossy_links > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A link of {{ $labels.instance }} loses packets."
          runbook: troubleshooting.md#4-check-the-other-nodes-and-the-network
      - alert: CorralSlowDisk
        expr: corral_disk_slow == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches the disk more slowly than it should."
          runbook: troubleshooting.md#the-volume-is-slow
      - alert: CorralCacheSmall
        expr: corral_cache_small == 1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "The metadata cache of {{ $labels.instance }} is too small."
          runbook: troubleshooting.md#the-volume-is-slow
      - alert: CorralSettingsPending
        expr: corral_settings_pending == 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has lacked a changed mount option for a day."
          runbook: troubleshooting.md#other-alarms
      - alert: CorralMixedReleases
        expr: max by (lock_table) (corral_member_releases * on (job, instance) group_left (lock_table) corral_mount_info) > 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "The nodes of {{ $labels.lock_table }} have run different releases for a day."
          runbook: troubleshooting.md#other-alarms
