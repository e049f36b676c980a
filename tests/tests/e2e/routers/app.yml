# A request passes web, api and db, which find each other by name. web and db share no network.
x-server: &server
  image: swarm-test:1
  command: [sh, -c, 'trap exit TERM; httpd -f -h /www & wait']
  stop_grace_period: 5s

services:
  web:
    <<: *server
    hostname: 'web-{{.Task.Slot}}'
    ports: ['8080:80', '5353:5000/udp']
    networks: {front: {aliases: [www]}}
    dns: 10.77.0.4
    configs: [{source: web, target: /www/cgi-bin/index.cgi, mode: 0555}]
    healthcheck: {test: '[ ! -e /sick ]', interval: 300ms, retries: 1}
    deploy:
      replicas: 2
      placement: {constraints: [node.labels.web != no]}
      restart_policy: {delay: 100ms}
      update_config: {monitor: 100ms}
  api:
    <<: *server
    networks: [front, back]
    configs: [{source: api, target: /www/cgi-bin/index.cgi, mode: 0555}]
    deploy: {placement: {constraints: [node.hostname == h1]}, restart_policy: {delay: 100ms}}
  db:
    <<: *server
    networks: [back]
    configs: [{source: db, target: /www/index.html}]
    deploy:
      endpoint_mode: dnsrr
      placement: {constraints: [node.hostname == h0]}

networks:
  front:
  back: {internal: true}

configs:
  web:
    content: |
      #!/bin/sh
      [ -z "$$QUERY_STRING" ] || sleep $$QUERY_STRING
      printf 'Content-Type: text/plain\r\n\r\n'
      echo "$$(busybox hostname) $$REMOTE_ADDR $$(wget -qO- http://api/)"
  api:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n'
      wget -qO- http://db/
  db:
    content: data
