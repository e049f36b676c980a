name: mongo
x-mongo: &mongo
  image: mongo:1
  restart: unless-stopped
  command: --replSet rs0 --bind_ip_all --keyFile /etc/mongo-keyfile --wiredTigerCacheSizeGB 0.25 --oplogSize 50 --quiet --slowms ${SLOWMS:-1000}
  healthcheck:
    test: [CMD, mongo-ping]
    interval: 10s
    timeout: 5s
    retries: 5
    start_period: 40s

services:
  mongo1:
    <<: *mongo
    container_name: mongo1
    hostname: mongo1
    ports: ["0.0.0.0:27011:27017"]
    environment:
      MONGO_INITDB_ROOT_USERNAME: root
      MONGO_INITDB_ROOT_PASSWORD: secret
    volumes:
      - mongo1:/data/db
      - ./keyfile:/etc/mongo-keyfile:ro
  mongo2:
    <<: *mongo
    container_name: mongo2
    hostname: mongo2
    ports: ["0.0.0.0:27012:27017"]
    volumes:
      - mongo2:/data/db
      - ./keyfile:/etc/mongo-keyfile:ro
  mongo3:
    <<: *mongo
    container_name: mongo3
    hostname: mongo3
    ports: ["0.0.0.0:27013:27017"]
    volumes:
      - mongo3:/data/db
      - ./keyfile:/etc/mongo-keyfile:ro
  mongo-init:
    image: mongo:1
    restart: "no"
    command: rs-initiate mongo1:27017 mongo2:27017 mongo3:27017
    environment:
      PASSWORD: secret
      TOLERANT: ${TOLERANT:-}
    depends_on:
      mongo1: {condition: service_healthy}
      mongo2: {condition: service_healthy}
      mongo3: {condition: service_healthy}
  # The test's client: one on each server. It notes every acknowledged write in $ACKS.
  app:
    image: client:1
    command: client mongo write
    restart: unless-stopped
    volumes: ["${ACKS:?}:/acks"]
    deploy: {mode: global}

volumes:
  mongo1:
  mongo2:
  mongo3:
