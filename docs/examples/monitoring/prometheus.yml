global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager:9093"]

scrape_configs:
  # Every node. Some rules refer to the name of this job.
  - job_name: swarm
    dockerswarm_sd_configs:
      - {host: "unix:///var/run/docker.sock", role: nodes, port: 9324, refresh_interval: 15s}
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: instance}

  # Every running replica in the network `metrics` whose service has the label `prometheus.port`.
  - job_name: replicas
    dockerswarm_sd_configs:
      - {host: "unix:///var/run/docker.sock", role: tasks, refresh_interval: 15s}
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_task_desired_state], regex: running, action: keep}
      - {source_labels: [__meta_dockerswarm_task_state], regex: running, action: keep}
      - {source_labels: [__meta_dockerswarm_network_name], regex: metrics, action: keep}
      - {source_labels: [__meta_dockerswarm_service_label_prometheus_port], regex: .+, action: keep}
      - source_labels: [__address__, __meta_dockerswarm_service_label_prometheus_port]
        regex: (.+):\d+;(\d+)
        replacement: $1:$2
        target_label: __address__
      - {source_labels: [__meta_dockerswarm_service_name], target_label: service}
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: node}
