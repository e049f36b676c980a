# Prometheus and Alertmanager for the nodes and services of this cluster. See docs/operate/monitoring.md#set-up-metrics-and-alerts.
# Deploy it with `swarmctl up --send-files`, so that any node can run it.
name: monitoring

services:
  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    mem_limit: 1g
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
      - {source: rules, target: /etc/prometheus/alerts.yml}
    volumes:
      - prometheus:/prometheus
      - /var/run/docker.sock:/var/run/docker.sock
    networks: [default, metrics]
    deploy:
      labels:
        swarm.docker-api: viewer
    # When its server fails, the alert matters more than the history.
    x-swarm: {sticky: prefer}

  alertmanager:
    image: prom/alertmanager:v0.28.1
    restart: unless-stopped
    mem_limit: 256m
    configs:
      - {source: alertmanager, target: /etc/alertmanager/alertmanager.yml}
    volumes:
      - alertmanager:/alertmanager
    x-swarm: {sticky: prefer}

configs:
  prometheus:
    file: prometheus.yml
  rules:
    file: ../alerts.yml
  alertmanager:
    content: |
      route:
        receiver: operators
        group_by: [alertname]
        group_wait: 5s
      receivers:
        - name: operators
          webhook_configs:
            - url: "${ALERT_URL:?set it in .env to the webhook that receives the alerts}"

networks:
  # Services of other projects join this network to have their replicas scraped.
  metrics:
    name: metrics

volumes:
  prometheus:
  alertmanager:
