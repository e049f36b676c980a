# Deployed, and then stopped.
name: stopped

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  deploy: {update_config: {monitor: 1s}}

services:
  worker:
    <<: *quick
    scale: 2

  agent:
    <<: *quick
    deploy: {mode: global, update_config: {monitor: 1s}}

  db:
    <<: *quick
    volumes: ["./data:/data"]
