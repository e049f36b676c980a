# Alert rules for Prometheus. They expect the nodes of a cluster in the job "swarm".
# All managers report services and nodes. The rules use the leader, because others can be behind.
groups:
  - name: swarm
    rules:
      - alert: SwarmDaemonDown
        expr: up{job="swarm"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "swarmd on {{ $labels.instance }} does not answer. Read its log."
      - alert: SwarmNodeWithoutCluster
        expr: up{job="swarm"} == 1 unless on (job, instance) swarm_node_manager
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is locked or has no cluster. Its /readyz says which."
      - alert: SwarmNoLeader
        expr: count by (job) (up{job="swarm"} or swarm_manager_leader) unless on (job) swarm_manager_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader. Start and unlock more than half of the managers."
      - alert: SwarmManagerUnreachable
        expr: min_over_time(swarm_raft_reachable[2m]) + 1 < swarm_raft_voters and swarm_manager_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader does not reach all managers. Run `swarmctl node ls`."
      - alert: SwarmManagerHangs
        expr: swarm_node_manager == 1 unless swarm_raft_term
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Raft on {{ $labels.instance }} does not respond. Check its disk."
      - alert: SwarmSlowDisk
        expr: histogram_quantile(0.99, rate(swarm_raft_sync_duration_seconds_bucket[10m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The raft log on {{ $labels.instance }} is slow. Move it to a faster disk."
      - alert: SwarmDiskStalled
        expr: swarm_raft_disk_wait_seconds > 10
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "A write of the raft log on {{ $labels.instance }} does not complete. Check its disk."
      - alert: SwarmDiskFull
        expr: swarm_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The state directory of {{ $labels.instance }} is full or read-only. Free some space."
      - alert: SwarmDiskNearlyFull
        expr: swarm_disk_available_bytes / swarm_disk_size_bytes < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The state directory of {{ $labels.instance }} has less than 5 % of its disk left."
      - alert: SwarmAuditLinesLost
        expr: increase(swarm_audit_lost_lines_total[10m]) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The audit log of {{ $labels.instance }} lacks lines. Check its disk, and look for refused calls."
      - alert: SwarmServiceDown
        expr: >
          max by (job, service) (swarm_service_running_tasks{mode!~".*-job"} == 0
          unless swarm_service_desired_tasks{mode="replicated"} == 0
          and on (job, instance) swarm_manager_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} has no running task. Run `swarmctl service explain {{ $labels.service }}`."
      - alert: SwarmServiceDegraded
        expr: >
          max by (job, service) ((swarm_service_running_tasks{mode!~".*-job"} > 0) < swarm_service_desired_tasks
          and on (job, instance) swarm_manager_leader == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} lacks tasks. Run `swarmctl service explain {{ $labels.service }}`."
      - alert: SwarmServiceRestarting
        expr: max by (job, service) (increase(swarm_service_restarts_total[10m]) > 3 * (swarm_service_desired_tasks > 0))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} keeps restarting. Run `swarmctl service logs {{ $labels.service }}`."
      - alert: SwarmUpdatePaused
        expr: >
          max by (job, service) (swarm_service_update_state{state=~".*paused"}
          and on (job, instance) swarm_manager_leader == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The update of {{ $labels.service }} is paused. Resume it or roll it back."
      - alert: SwarmDataLeftBehind
        expr: >
          max by (job, service) (swarm_service_data_left_behind == 1
          and on (job, instance) swarm_manager_leader == 1)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} has started without the data of a volume. `swarmctl service explain` says where that is."
      - alert: SwarmDataAwaited
        expr: >
          max by (job, service) (swarm_service_data_awaited == 1
          and on (job, instance) swarm_manager_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} lacks the right copy of a volume. `swarmctl service explain` names the remedies."
      - alert: SwarmNodeDown
        expr: >
          max by (job, node) (swarm_node_ready == 0
          and on (job, instance) swarm_manager_leader == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not ready. Start or remove it."
      - alert: SwarmEngineDown
        expr: >
          max by (job, node) (swarm_node_condition{condition=~"engine_stopped|engine_hung"} == 1
          and on (job, instance) swarm_manager_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The Docker engine of {{ $labels.node }} is stopped or does not answer. Restart it."
      - alert: SwarmNodeDiskFull
        expr: >
          max by (job, node, condition) (swarm_node_condition{condition=~".*_disk_full"} == 1
          and on (job, instance) swarm_manager_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} reports {{ $labels.condition }}. Free some space."
      - alert: SwarmNodeDiskLow
        expr: >
          max by (job, node, condition) (swarm_node_condition{condition=~".*_disk_low"} == 1
          and on (job, instance) swarm_manager_leader == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} reports {{ $labels.condition }}. Free some space before the disk is full."
      - alert: SwarmNodeMemoryLow
        expr: >
          max by (job, node) (swarm_node_condition{condition="memory_low"} == 1
          and on (job, instance) swarm_manager_leader == 1)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is running out of memory. Run `swarmctl top --sort memory`."
      - alert: SwarmOutOfMemory
        expr: increase(swarm_memory_kills_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The kernel of {{ $labels.instance }} has killed a process for lack of memory. `journalctl -k` names it."
      - alert: SwarmNodeUnreachable
        expr: >
          max by (job, node) (swarm_node_condition{condition="unreachable"} == 1
          and on (job, instance) swarm_manager_leader == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} is cut off from the containers of other nodes. Run `swarmctl node inspect` on it."
      - alert: SwarmSubnetNearlyFull
        expr: >
          max by (job, network) (swarm_network_used_addresses / swarm_network_addresses > 0.9
          and on (job, instance) swarm_manager_leader == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.network }} runs out of addresses. Move services to a larger network."
      - alert: SwarmCertificateExpires
        expr: swarm_certificate_expiry_days{certificate="node"} < 7 or swarm_certificate_expiry_days{certificate="root"} < 180
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires soon. Read its log, or rotate the root."
      - alert: SwarmHttpCertificateExpires
        expr: min by (job, host) (swarm_http_certificate_expiry_days) < 7
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.host }} expires soon. See `swarmctl http ls`."
      - alert: SwarmHttpErrors
        expr: >
          sum by (job, service) (rate(swarm_http_errors_total[2m]))
          / sum by (job, service) (rate(swarm_http_requests_total[2m])) >= 0.05
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Requests to {{ $labels.service }} fail. Run `swarmctl service explain {{ $labels.service }}`."
      - alert: SwarmHttpProxyProblem
        expr: swarm_http_proxy_problem == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The HTTP proxy of {{ $labels.instance }} has a problem. See `swarmctl http ls`."
      - alert: SwarmTrafficProblem
        expr: swarm_traffic_problems > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A network or a published port fails on {{ $labels.instance }}. Read its log, or run `swarmctl service explain`."
      - alert: SwarmScheduleFails
        expr: max by (job, service) (swarm_schedule_success_due_timestamp_seconds) < time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The runs of {{ $labels.service }} fail, hang or are missed. See `swarmctl service inspect`."
      - alert: SwarmBackupOverdue
        expr: max by (job) (swarm_backup_due_timestamp_seconds) < time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A complete backup is overdue. See `swarmctl cluster status`."
      - alert: SwarmBackupFailed
        expr: max by (job, kind, name) (swarm_backup_failed and on (job, instance) swarm_manager_leader == 1) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.kind }} {{ $labels.name }} has failed. See `swarmctl backup ls`."
      - alert: SwarmMetricsIncomplete
        expr: max by (job, kind) (swarm_metrics_omitted_objects) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Some objects of the kind {{ $labels.kind }} have no metrics, and so no alerts."
