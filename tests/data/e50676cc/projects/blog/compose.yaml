# The project whose folder was moved. It was then removed with `swarmctl down`, and has left its data.
name: blog

services:
  db:
    image: swarm-test:1
    stop_signal: SIGKILL
    network_mode: none
    volumes: ["./posts:/posts"]
    deploy:
      update_config: {monitor: 1s}
