# The project whose folder became a volume when `old-2` was drained. It was then removed with `swarmctl down`.
name: wiki

x-swarm:
  files: {./pages: data}

services:
  pages:
    image: swarm-test:1
    stop_signal: SIGKILL
    network_mode: none
    volumes: ["./pages:/pages"]
    deploy:
      update_config: {monitor: 1s}
