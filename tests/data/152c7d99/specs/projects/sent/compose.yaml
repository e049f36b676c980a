# Deployed twice with `--send-files` and changed files, and then rolled back.
name: sent

x-swarm:
  files: {./table: data}

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  deploy: {update_config: {monitor: 1s}}

services:
  app:
    <<: *quick
    volumes: ["./data:/data", "./site:/site:ro", "./app.conf:/app.conf:ro", "./table:/table"]

  # These two mount parts of the volume of ./data.
  inner:
    <<: *quick
    volumes: ["./data/inner:/inner"]
  reader:
    <<: *quick
    volumes: ["./data/media:/media:ro"]
