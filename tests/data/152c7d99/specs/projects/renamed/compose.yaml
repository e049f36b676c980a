# Deployed twice from /srv/draft, and once more after that folder was renamed to /srv/renamed.
name: renamed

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

  reader:
    <<: *quick
    volumes: ["./site:/site:ro"]
