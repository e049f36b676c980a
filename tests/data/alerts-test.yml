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
