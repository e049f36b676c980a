name: site

x-server: &server
  image: swarm-bench:1
  command: sh -c 'echo "version $$VERSION" >/index.html; exec busybox httpd -f -h /'
  restart: unless-stopped
  init: true
  healthcheck: &check {test: busybox wget -qO- 127.0.0.1, interval: 5s}

services:
  web:
    <<: *server
    ports: ["8080:80"]
    environment: [VERSION]
    healthcheck: {<<: *check, interval: $INTERVAL}
    depends_on: &database
      db: {condition: service_healthy}
  worker: {<<: *server, depends_on: *database}
  db: {<<: *server, volumes: ["data:/data"]}
  cache: *server

volumes:
  data:
