# A stack of containers: `web` gets its page from `api` by name, and answers on port 8080 of every node.
#   swarmctl stack deploy -c docs/examples/containers.yml demo
services:
  api:
    image: ${IMAGE:-busybox}
    command: httpd -f -h /srv
    init: true
    configs:
      - {source: page, target: /srv/index.html}
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1
      interval: 1s
    deploy: {replicas: 2}
  web:
    image: ${IMAGE:-busybox}
    command: sh -c 'wget -q -O /srv/index.html http://api && exec httpd -f -h /srv'
    init: true
    tmpfs: /srv
    ports: ["8080:80"]
    depends_on:
      api: {condition: service_healthy}
configs:
  page:
    content: "Hello from api\n"
