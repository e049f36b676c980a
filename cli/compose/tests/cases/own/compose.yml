# Its `expected.json` is written by the rules of Docker's requests, not recorded.
x-limits: &limits {limits: {cpus: "0.5", memory: 64m, pids: 10}}
services:
  web:
    image: shop/web
    entrypoint: sh -c
    command: "'serve --port 80'"
    environment: [B=2, "A=${UNSET:-1}"]
    cap_add: [net_admin]
    ports: ["8000-8001:80-81", {target: 53, published: 53, protocol: udp, mode: host}]
    networks: {front: {aliases: [www]}}
    secrets: [{source: key, mode: 0440}]
    volumes: ["./site:/site:ro", "data:/data:nocopy"]
    healthcheck: {test: "true", interval: 1m30s}
    deploy: {replicas: 2, resources: *limits, update_config: {order: start-first}}
  batch:
    image: shop/batch:2
    restart: on-failure:3
    deploy: {mode: replicated-job, replicas: 4, placement: {constraints: [node.role==worker]}}
networks: {front: {internal: true}}
volumes: {data: {driver: local}}
secrets: {key: {file: key.txt}}
