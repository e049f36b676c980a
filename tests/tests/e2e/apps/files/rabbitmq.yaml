x-rabbit: &rabbit
  image: apps:1
  restart: unless-stopped
  command: /usr/lib/rabbitmq/bin/rabbitmq-server
  user: rabbitmq
  stop_grace_period: 30s
  environment:
    TZ: $TZ
    RABBITMQ_ENABLED_PLUGINS: rabbitmq_management
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: -setcookie test
  configs: [{source: rabbit, target: /etc/rabbitmq/rabbitmq.conf}]
  healthcheck: {test: "curl -fs localhost:15672", interval: 3s, retries: 100}
  x-swarm: {group: rabbit}

services:
  rabbit1: {<<: *rabbit, hostname: rabbit1, volumes: ["rabbit1:/var/lib/rabbitmq"]}
  rabbit2: {<<: *rabbit, hostname: rabbit2, volumes: ["rabbit2:/var/lib/rabbitmq"]}
  rabbit3: {<<: *rabbit, hostname: rabbit3, volumes: ["rabbit3:/var/lib/rabbitmq"]}

configs:
  rabbit:
    content: |
      loopback_users = none
      log.console = true
      net_ticktime = 12
      cluster_formation.peer_discovery_backend = classic_config
      cluster_formation.classic_config.nodes.1 = rabbit@rabbit1
      cluster_formation.classic_config.nodes.2 = rabbit@rabbit2
      cluster_formation.classic_config.nodes.3 = rabbit@rabbit3

volumes:
  rabbit1:
  rabbit2:
  rabbit3:
