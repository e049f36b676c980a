# The project that runs while its nodes are upgraded.
name: shop

x-swarm:
  protect: true

x-quick: &quick
  image: swarm-test:1
  stop_signal: SIGKILL
  deploy:
    update_config: {monitor: 1s}

services:
  # It mounts its paths directly on the manager, and its image declares the volume /state.
  db:
    <<: *quick
    image: database:1
    volumes:
      - named:/named
      - /anonymous
      - ./folder:/folder
      - ./db.conf:/db.conf:ro
      - ${OUTSIDE}:/outside
    tmpfs: [/memory]
    secrets: [password]
    configs: [settings]

  # Its paths are sent to a worker.
  east:
    <<: *quick
    command: [httpd, -f, -h, /site]
    volumes:
      - trace:/trace
      - ./app:/app
      - ./site:/site:ro
      - ./east.conf:/east.conf:ro
    secrets: [password]
    configs: [settings]
    pre_start: [{command: sh -c 'echo pre_start >>/trace/hooks'}]
    post_start: [{command: sh -c 'echo post_start >>/trace/hooks'}]
    pre_stop: [{command: sh -c 'echo pre_stop >>/trace/hooks'}]
    x-swarm: {group: members}
    deploy:
      update_config: {monitor: 1s}
      placement:
        constraints: [node.role == worker]

  west:
    <<: *quick
    healthcheck: {test: [CMD, "true"], interval: 1s}
    x-swarm: {group: members}

  # The client outside the cluster requests a file from it.
  front:
    <<: *quick
    command: [httpd, -f, -h, /]
    ports: ["8080:80"]
    x-swarm:
      http: ["host=shop.test,tls=off"]
    deploy:
      mode: global
      update_config: {monitor: 1s}

  stopped:
    <<: *quick

volumes:
  named:
  trace:

secrets:
  password: {file: ./password}

configs:
  settings: {content: color=blue}
