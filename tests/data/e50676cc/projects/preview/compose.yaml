# The project that a deployer has deployed with `--disposable`. `swarmctl down` has left its volume.
name: preview

services:
  db:
    image: swarm-test:1
    stop_signal: SIGKILL
    volumes: ["rows:/rows"]

volumes:
  rows:
