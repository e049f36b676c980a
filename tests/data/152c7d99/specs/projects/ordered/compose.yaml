# Dependencies, a hook, a group and a progress deadline.
name: ordered

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1s}}

services:
  db:
    <<: *quick
    healthcheck: {test: [CMD, sh, -c, "true"], interval: 3s}
    x-swarm: {progress_deadline: 5m}

  web:
    <<: *quick
    volumes: ["./data:/data"]
    depends_on:
      db: {condition: service_healthy, restart: true}
    pre_start: [{command: sh -c true}]

  east:
    <<: *quick
    volumes: ["east:/rows"]
    x-swarm: {group: members}
  west:
    <<: *quick
    volumes: ["west:/rows", "./app.conf:/app.conf:ro"]
    x-swarm: {group: members}

volumes:
  east:
  west:
