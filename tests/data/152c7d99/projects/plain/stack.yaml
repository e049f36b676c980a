# The stack that `stack deploy` of 0.6.0 has deployed. That release has ignored the address of the port.
services:
  cache:
    image: swarm-test:1
    stop_signal: SIGKILL
    ports: ["127.0.0.1:8080:80"]
    volumes: ["entries:/entries"]

volumes:
  entries:
