# The project that a key with only some projects has deployed. Its volume was restored once.
name: blog

services:
  pages:
    image: swarm-test:1
    restart: unless-stopped
    stop_signal: SIGKILL
    volumes: ["posts:/posts"]
    deploy:
      update_config: {monitor: 1s}

volumes:
  posts:
