# The project that was removed with `swarmctl down`, and has left its volume.
name: blog

services:
  db:
    image: swarm-test:1
    stop_signal: SIGKILL
    volumes: ["posts:/posts"]

volumes:
  posts:
