# Each kind of path that is mounted directly, and each reason for a pin. Only `app` differs in its two revisions.
name: direct

x-swarm:
  files: {./table: data}

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1s}}

services:
  app:
    <<: *quick
    environment: {REVISION: $REVISION}
    volumes: ["./data:/data", "rows:/rows", "./site:/site:ro", "./app.conf:/app.conf:ro", "./table:/table"]

  inner:
    <<: *quick
    volumes: ["./data/inner:/inner"]

  absolute:
    <<: *quick
    volumes: ["/srv/outside:/outside", "/srv/certificates:/certificates:ro"]

  port:
    <<: *quick
    ports: ["127.0.0.1:8080:80"]

  # The user's constraint has the same text as the generated pin.
  constrained:
    <<: *quick
    volumes: ["./site:/site:ro"]
    deploy:
      update_config: {monitor: 1s}
      placement: {constraints: ["node.id==$MANAGER_ID", "node.role==manager"]}

  # The user's constraint looks like a pin, but none is generated.
  own-pin:
    <<: *quick
    deploy:
      update_config: {monitor: 1s}
      placement: {constraints: ["node.id==$WORKER_ID"]}

volumes:
  rows:
