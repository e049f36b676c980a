# The project that runs in the state directory and the backup of 0.4.0.
name: shop

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL

services:
  web:
    <<: *quick
    command: [httpd, -f, -h, /site]
    volumes: ["./site:/site:ro"]
    x-swarm:
      http:
        - shop.localhost
        - {host: staff.localhost, auth: "secret:staff"}
        - {host: office.localhost, allow: [192.0.2.0/24]}

  # Its folder is sent, and its task has changed one file and added another.
  files:
    <<: *quick
    volumes: ["./uploads:/uploads"]

  # Its folder is mounted directly.
  reports:
    <<: *quick
    volumes: ["./reports:/reports"]

  # Its image declares the volume /state.
  db:
    <<: *quick
    image: database:1

  # It is stopped.
  worker:
    <<: *quick
    deploy:
      replicas: 2

secrets:
  staff: {file: ./htpasswd}
