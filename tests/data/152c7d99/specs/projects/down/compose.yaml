# Deployed, and then removed with `down`, which has kept its record.
name: down

x-swarm:
  protect: true

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  deploy: {update_config: {monitor: 1s}}

services:
  db:
    <<: *quick
    volumes: ["./data:/data", "rows:/rows"]

volumes:
  rows:
