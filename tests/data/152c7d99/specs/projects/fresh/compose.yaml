# Its folder ./data was deleted, so the second deployment has permitted a fresh start.
name: fresh

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  deploy: {update_config: {monitor: 1s}}

services:
  db:
    <<: *quick
    volumes: ["./data:/data"]
