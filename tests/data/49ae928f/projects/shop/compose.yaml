# The protected project that runs in the state directory and the backups of 0.7.0.
name: shop

x-swarm:
  protect: true

x-quick: &quick
  restart: unless-stopped
  stop_signal: SIGKILL
  deploy:
    update_config: {monitor: 1s}

services:
  # Its image declares the volume /state. The address confirms that the port of PostgreSQL is open to everyone.
  db:
    <<: *quick
    image: database:1
    ports: ["0.0.0.0:5432:5432"]
    volumes: ["journal:/journal"]
    x-swarm:
      backup: {dump: cat /journal/first}

  # Its folder is mounted directly.
  reports:
    <<: *quick
    image: swarm-test:1
    command: [httpd, -f, -h, /reports]
    volumes: ["./reports:/reports"]
    x-swarm:
      http: [reports.localhost]

volumes:
  journal:
