# The project that the released swarmctl deploys through a context.
name: shop

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  deploy:
    update_config: {monitor: 1s}
    rollback_config: {monitor: 1s}

services:
  web:
    <<: *quick
    command: [httpd, -f, -h, /site]
    ports: ["8080:80"]
    volumes: ["./site:/site:ro"]
    configs: [settings]
    x-swarm:
      http: [shop.localhost]

  db:
    <<: *quick
    command: [sh, -c, "echo db is ready; exec sleep 1000"]
    volumes: ["rows:/rows", "./app:/app"]
    secrets: [password]

volumes:
  rows:

secrets:
  password: {file: ./password}

configs:
  settings: {content: color=blue}
