# Deployed, moved to the worker, and deployed again, which has sent ./app.conf as a secret.
name: resent

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  environment: {REVISION: $REVISION}
  deploy: {update_config: {monitor: 1s}}

services:
  db:
    <<: *quick
    volumes: ["./data:/data", "./app.conf:/app.conf:ro"]
