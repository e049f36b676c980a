# Each service was changed by hand after the deployment, as its name says.
name: edited

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  deploy: {update_config: {monitor: 1s}}

services:
  constrained:
    <<: *quick
    volumes: ["./constrained:/data"]

  unpinned:
    <<: *quick
    volumes: ["./unpinned:/data"]

  # Its pin was replaced by one to the worker.
  repinned:
    <<: *quick
    volumes: ["./site:/site:ro"]

  # It has lost its first mount.
  unmounted:
    <<: *quick
    volumes: ["./unmounted:/data", "./site:/site:ro"]

  # It was stopped, and then scaled to one replica.
  scaled:
    <<: *quick
    scale: 2

  other-image:
    <<: *quick
    volumes: ["./other-image:/data"]
