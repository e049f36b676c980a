name: site

x-server: &server
  image: swarm-bench:1
  command: sh -c 'echo "version $$VERSION" >/index.html; exec busybox httpd -f -h /'
  restart: unless-stopped
  init: true

services:
  web:
    <<: *server
    ports: ["8080:80"]
    environment: [VERSION]
    depends_on: &database
      db: {condition: service_healthy}
  worker: {<<: *server, depends_on: *database}
  db:
    <<: *server
    volumes: ["data:/data"]
    healthcheck: &check {test: busybox wget -qO- 127.0.0.1, interval: 5s}
  cache:
    <<: *server
    healthcheck: {<<: *check, interval: $INTERVAL}

volumes:
  data:
