# Deployed twice, after which `volume move` has taken ./data to the worker. Both revisions still name the manager.
name: moved

x-swarm:
  files: {./table: data}

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  environment: {REVISION: $REVISION}
  deploy: {update_config: {monitor: 1s}}

services:
  # The first revision mounts ./old.conf, which the move leaves behind.
  db:
    <<: *quick
    volumes: ["./data:/data", "rows:/rows", "./${SETTINGS:-app.conf}:/app.conf:ro", "./table:/table"]

  inner:
    <<: *quick
    volumes: ["./data/inner:/inner"]

  # It shares no data with the others, and stays on the manager.
  reader:
    <<: *quick
    volumes: ["./site:/site:ro"]

volumes:
  rows:
