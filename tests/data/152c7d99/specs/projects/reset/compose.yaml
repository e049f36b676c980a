# Deployed from /srv/reset, and then with `--reset-mounts` from the copy /srv/reset-copy.
name: reset

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  deploy: {update_config: {monitor: 1s}}

services:
  db:
    <<: *quick
    volumes: ["./data:/data", "./site:/site:ro"]
