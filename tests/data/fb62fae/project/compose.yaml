# The project in the state directory and the backup of 0.3.0. It was deployed with `swarmctl up --send-files`.
name: shop
services:
  web:
    image: swarm-test:1
    command: [httpd, -f, -h, /site]
    stop_signal: SIGKILL
    volumes: ["./site:/site:ro"]
    x-swarm:
      http: shop.localhost
  files:
    image: swarm-test:1
    command: [sh, -c, "cat /uploads/first.txt; sleep 1000000"]
    stop_signal: SIGKILL
    volumes: ["./uploads:/uploads"]
  db:
    image: host
    command: [sleep, "1000000"]
    network_mode: host
    volumes: ["data:/data"]
  report:
    image: swarm-test:1
    command: [sh, -c, "echo report done"]
    x-swarm:
      schedule: {cron: "30 2 1 1 *", timezone: Europe/Berlin}
volumes:
  data:
