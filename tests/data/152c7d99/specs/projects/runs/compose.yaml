# The project with one-off runs.
name: runs

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  network_mode: none
  deploy: {update_config: {monitor: 1s}}

services:
  # Its run has ended, and is kept.
  db:
    <<: *quick
    volumes: ["./data:/data"]

  # Only `run` has deployed it, so it is a placeholder. Its run has no command, has `--rm`, and is still running.
  tool:
    <<: *quick
    profiles: [tools]
    volumes: ["./reports:/reports"]
