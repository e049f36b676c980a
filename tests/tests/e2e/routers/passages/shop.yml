name: shop

# It answers with the address of the client.
x-server: &server
  image: swarm-test:1
  command: [httpd, -f, -h, /www]
  stop_signal: SIGKILL
  restart: unless-stopped
  configs: [{source: client, target: /www/cgi-bin/index.cgi, mode: 0555}]
  deploy: {update_config: {monitor: 100ms}}

services:
  web:
    <<: *server
    ports: ["8080:80"]
    extra_hosts: ["host:host-gateway"]
  private:
    <<: *server
    ports:
      - {target: 80, published: 8081, mode: host}
      - {target: 5000, published: 5001, mode: host, protocol: udp}
  closed:
    <<: *server
    ports: ["8082:80", "5002:5000/udp"]
    networks: [inside]
  other:
    <<: *server
    networks: [apart]
    volumes: ["data:/data"]

networks:
  inside: {internal: true}
  apart:

volumes:
  data:

configs:
  client:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n%s' "$$REMOTE_ADDR"
