# The project that runs in the state directory and the backups of 0.5.0.
name: shop

x-swarm:
  protect: true
  files: {./app/table: data}

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  deploy:
    update_config: {monitor: 1s}

services:
  web:
    <<: *quick
    command: [httpd, -f, -h, /site]
    volumes: ["./site:/site:ro"]
    x-swarm:
      http:
        - {host: staff.localhost, auth: "secret:staff"}

  # Its folder was sent twice, and its task has written `table` and `notes`.
  files:
    <<: *quick
    volumes: ["./app:/app"]

  # Its folder and its file are mounted directly.
  reports:
    <<: *quick
    volumes: ["./reports:/reports", "./reports.conf:/reports.conf:ro"]

  # Its image declares the volume /state, and its container has crashed once.
  db:
    <<: *quick
    image: database:1
    volumes: ["journal:/journal"]

  east:
    <<: *quick
    volumes: ["east:/trace"]
    x-swarm: {group: members}
    pre_start: [{command: sh -c 'echo pre_start >>/trace/hooks'}]
    post_start: [{command: sh -c 'echo post_start >>/trace/hooks'}]
    pre_stop: [{command: sh -c 'echo pre_stop >>/trace/hooks'}]

  # Its read-only folder is sent.
  west:
    <<: *quick
    volumes: ["./site:/site:ro"]
    x-swarm: {group: members}

  # It was removed with `down cache`.
  cache:
    <<: *quick
    volumes: ["cache:/cache"]

  # These two are stopped.
  worker:
    <<: *quick
    scale: 2
  agent:
    <<: *quick
    deploy: {mode: global}

volumes:
  cache:
  east:
  journal:

secrets:
  staff: {file: ./htpasswd}
