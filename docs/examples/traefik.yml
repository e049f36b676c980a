# Traefik on port 80 of every node routes to `whoami` by its labels. It may run on a worker: the role `viewer` gives it
# a read-only Docker API, which the leader answers.
#   docker stack deploy -c docs/examples/traefik.yml demo
#   curl -H 'Host: whoami.example.com' http://127.0.0.1
version: "3.8"
services:
  traefik:
    image: traefik:v3.7
    command:
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=5
    ports: ["80:80"]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
    deploy:
      labels:
        swarm.docker-api: viewer
  whoami:
    image: traefik/whoami
    deploy:
      replicas: 2
      labels:
        traefik.enable: "true"
        traefik.http.routers.whoami.rule: Host(`whoami.example.com`)
        traefik.http.services.whoami.loadbalancer.server.port: "80"
