name: shop

x-server: &server
  command: sh -c 'echo $$WORD >/word; trap "exit 0" TERM; httpd -h /; sleep 1000000 & wait'
  deploy: {update_config: {monitor: 1s}}

volumes:
  data:

services:
  db:
    <<: *server
    image: swarm-test:1
    restart: unless-stopped
    volumes: [data:/data]
    healthcheck: {test: wget -qO- 127.0.0.1/word, interval: 500ms}

  # Applies each file once, and fails for one that is empty.
  migrate:
    image: swarm-test:1
    command: sh -ec 'for file in /sql/*; do test -s $$file; busybox cp -n $$file /data; done'
    volumes: [data:/data, ./sql:/sql:ro]
    depends_on:
      db: {condition: service_healthy}

  web:
    <<: *server
    build: ./source
    environment: [WORD]
    ports: ["8080:80"]
    volumes: [./app:/app, ./conf:/conf:ro, /cache]
    depends_on:
      migrate: {condition: service_completed_successfully}

  tool:
    <<: *server
    image: tool:1
    restart: unless-stopped
