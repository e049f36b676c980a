# For `promtool test rules`. m2 is a follower that is behind.
rule_files: [../../docs/examples/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'swarm_manager_leader{instance="m1"}', values: 1+0x20 0+0x5}
      - {series: 'swarm_manager_leader{instance="m2"}', values: 0+0x26}
      - {series: 'swarm_service_desired_tasks{instance="m1",service="web",mode="replicated"}', values: 2+0x26}
      - {series: 'swarm_service_running_tasks{instance="m1",service="web",mode="replicated"}', values: 2 2 2 0 0 0 1+0x20}
      - {series: 'swarm_service_desired_tasks{instance="m2",service="web",mode="replicated"}', values: 2+0x26}
      - {series: 'swarm_service_running_tasks{instance="m2",service="web",mode="replicated"}', values: 0+0x26}
      - {series: 'swarm_service_desired_tasks{instance="m1",service="once",mode="global-job"}', values: 1+0x26}
      - {series: 'swarm_service_running_tasks{instance="m1",service="once",mode="global-job"}', values: 0+0x26}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="SwarmServiceDown"}', value: 1}]}
      - {expr: *firing, eval_time: 18m, exp_samples: [{labels: '{alertname="SwarmServiceDegraded"}', value: 1}]}
      - {expr: *firing, eval_time: 24m, exp_samples: [{labels: '{alertname="SwarmNoLeader"}', value: 1}]}
  # A global service that has lost its only node is down. A job that failed once and completed is fine.
  - interval: 1m
    input_series:
      - {series: swarm_manager_leader, values: 1+0x9}
      - {series: 'swarm_service_desired_tasks{service="proxy",mode="global"}', values: 0+0x9}
      - {series: 'swarm_service_running_tasks{service="proxy",mode="global"}', values: 0+0x9}
      - {series: 'swarm_service_desired_tasks{service="once"}', values: 0+0x9}
      - {series: 'swarm_service_restarts_total{service="once"}', values: 0 1+0x8}
      - {series: 'swarm_service_desired_tasks{service="crashes"}', values: 1+0x9}
      - {series: 'swarm_service_restarts_total{service="crashes"}', values: 0+5x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="SwarmServiceDown"}', value: 1}
          - {labels: '{alertname="SwarmServiceRestarting"}', value: 1}
  # One manager is dead, and the other is locked.
  - interval: 1m
    input_series:
      - {series: 'up{job="swarm",instance="m1"}', values: 0+0x70}
      - {series: 'up{job="swarm",instance="m2"}', values: 1+0x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="SwarmDaemonDown"}', value: 1}
          - {labels: '{alertname="SwarmNodeWithoutCluster"}', value: 1}
          - {labels: '{alertname="SwarmNoLeader"}', value: 1}
  # A leader with every other problem. It reaches one manager only now and then.
  - interval: 1m
    input_series:
      - {series: 'swarm_manager_leader', values: 1+0x70}
      - {series: 'swarm_raft_voters', values: 3+0x70}
      - {series: 'swarm_raft_reachable', values: 2+0x55 1 2 1 2 1 2 1 2 1 2 1 2 1 2}
      - {series: 'swarm_node_manager', values: 1+0x70}
      - {series: 'swarm_raft_sync_duration_seconds_bucket{le="1"}', values: 0+9x70}
      - {series: 'swarm_raft_sync_duration_seconds_bucket{le="+Inf"}', values: 0+9x70}
      - {series: 'swarm_raft_disk_wait_seconds', values: 60+0x70}
      - {series: 'swarm_disk_full', values: 1+0x70}
      - {series: 'swarm_disk_available_bytes', values: 0+0x70}
      - {series: 'swarm_disk_size_bytes', values: 100+0x70}
      - {series: 'swarm_audit_lost_lines_total', values: 0+1x70}
      - {series: 'swarm_service_update_state{service="web",state="paused"}', values: 1+0x70}
      - {series: 'swarm_service_data_awaited{service="db"}', values: 1+0x70}
      - {series: 'swarm_service_data_left_behind{service="db"}', values: 1+0x70}
      - {series: 'swarm_node_ready{node="w1"}', values: 0+0x70}
      - {series: 'swarm_node_condition{node="w2",condition="engine_hung"}', values: 1+0x70}
      - {series: 'swarm_node_condition{node="w2",condition="engine_disk_full"}', values: 1+0x70}
      - {series: 'swarm_node_condition{node="w2",condition="volume_disk_low"}', values: 1+0x70}
      - {series: 'swarm_node_condition{node="w2",condition="unreachable"}', values: 1+0x70}
      - {series: 'swarm_node_condition{node="w2",condition="memory_low"}', values: 1+0x70}
      - {series: swarm_memory_kills_total, values: 0+1x70}
      - {series: 'swarm_network_used_addresses{network="n"}', values: 250+0x70}
      - {series: 'swarm_network_addresses{network="n"}', values: 254+0x70}
      - {series: 'swarm_certificate_expiry_days{certificate="node"}', values: 3+0x70}
      - {series: 'swarm_http_errors_total{service="web"}', values: 0+10x70}
      - {series: 'swarm_http_requests_total{service="web"}', values: 0+30x70}
      - {series: swarm_http_proxy_problem, values: 1+0x70}
      - {series: swarm_traffic_problems, values: 1+0x70}
      - {series: 'swarm_http_certificate_expiry_days{host="a"}', values: 3+0x70}
      - {series: 'swarm_schedule_success_due_timestamp_seconds{service="late"}', values: 60+0x70}
      - {series: 'swarm_schedule_success_due_timestamp_seconds{service="fine"}', values: 90+60x70}
      - {series: swarm_backup_due_timestamp_seconds, values: 60+0x70}
      - {series: 'swarm_backup_failed{kind="project",name="shop"}', values: 1+0x70}
      - {series: 'swarm_backup_failed{kind="project",name="fine"}', values: 0+0x70}
      - {series: 'swarm_backup_failed{instance="behind",kind="project",name="fine"}', values: 1+0x70}
      - {series: 'swarm_metrics_omitted_objects{kind="service"}', values: 1+0x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="SwarmManagerUnreachable"}', value: 1}
          - {labels: '{alertname="SwarmManagerHangs"}', value: 1}
          - {labels: '{alertname="SwarmSlowDisk"}', value: 1}
          - {labels: '{alertname="SwarmDiskStalled"}', value: 1}
          - {labels: '{alertname="SwarmDiskFull"}', value: 1}
          - {labels: '{alertname="SwarmDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="SwarmAuditLinesLost"}', value: 1}
          - {labels: '{alertname="SwarmUpdatePaused"}', value: 1}
          - {labels: '{alertname="SwarmDataAwaited"}', value: 1}
          - {labels: '{alertname="SwarmDataLeftBehind"}', value: 1}
          - {labels: '{alertname="SwarmNodeDown"}', value: 1}
          - {labels: '{alertname="SwarmEngineDown"}', value: 1}
          - {labels: '{alertname="SwarmNodeDiskFull"}', value: 1}
          - {labels: '{alertname="SwarmNodeDiskLow"}', value: 1}
          - {labels: '{alertname="SwarmNodeUnreachable"}', value: 1}
          - {labels: '{alertname="SwarmNodeMemoryLow"}', value: 1}
          - {labels: '{alertname="SwarmOutOfMemory"}', value: 1}
          - {labels: '{alertname="SwarmSubnetNearlyFull"}', value: 1}
          - {labels: '{alertname="SwarmCertificateExpires"}', value: 1}
          - {labels: '{alertname="SwarmHttpErrors"}', value: 1}
          - {labels: '{alertname="SwarmHttpProxyProblem"}', value: 1}
          - {labels: '{alertname="SwarmTrafficProblem"}', value: 1}
          - {labels: '{alertname="SwarmHttpCertificateExpires"}', value: 1}
          - {labels: '{alertname="SwarmScheduleFails"}', value: 1}
          - {labels: '{alertname="SwarmBackupOverdue"}', value: 1}
          - {labels: '{alertname="SwarmBackupFailed"}', value: 1}
          - {labels: '{alertname="SwarmMetricsIncomplete"}', value: 1}
