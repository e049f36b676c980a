# The project that runs in the state directory and the backups of 0.6.0.
name: shop

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  deploy:
    update_config: {monitor: 1s}

services:
  # Its image declares the volume /state, and its port is that of PostgreSQL.
  db:
    <<: *quick
    image: database:1
    restart: unless-stopped
    ports: ["5432:5432"]
    volumes: ["rows:/rows"]
    x-swarm: {backup: stop, unhealthy: restart}

  # Both replicas write to the path that the image declares.
  pair:
    <<: *quick
    image: database:1
    scale: 2
    volumes: ["pair:/state"]

  # Its folder is mounted directly.
  reports:
    <<: *quick
    command: [httpd, -f, -h, /reports]
    volumes: ["./reports:/reports"]
    x-swarm:
      http: [reports.localhost]

volumes:
  pair:
  rows:
