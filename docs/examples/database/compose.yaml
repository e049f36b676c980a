# PostgreSQL with Patroni and etcd, on three servers. See docs/guides/database-failover.md.
name: database

x-common: &common
  image: patroni:1
  build: .
  restart: unless-stopped

x-etcd: &etcd
  <<: *common
  command: etcd
  healthcheck:
    test: etcdctl endpoint health
    interval: 5s
    # A member fails its check while the others are away, and a restart would not help.
    retries: 60
  x-swarm: {group: etcd}

x-etcd-environment: &etcd-environment
  TZ: ${TZ:-UTC}
  ETCD_DATA_DIR: /data/etcd
  ETCD_AUTO_COMPACTION_RETENTION: 1h
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

x-postgres: &postgres
  <<: *common
  command: patroni /etc/patroni.yml
  user: postgres
  stop_grace_period: 1m
  configs:
    - {source: patroni, target: /etc/patroni.yml}
  depends_on:
    etcd1: {condition: service_healthy}
    etcd2: {condition: service_healthy}
    etcd3: {condition: service_healthy}
  healthcheck:
    test: curl --fail --silent http://localhost:8008/readiness
    interval: 5s
    retries: 60
  x-swarm: {group: postgres}

x-postgres-environment: &postgres-environment
  TZ: ${TZ:-UTC}
  PATRONI_SUPERUSER_USERNAME: postgres
  PATRONI_SUPERUSER_PASSWORD: ${DB_PASSWORD:?set DB_PASSWORD in .env}
  PATRONI_REPLICATION_USERNAME: replicator
  PATRONI_REPLICATION_PASSWORD: ${DB_PASSWORD}
  PATRONI_RESTAPI_USERNAME: patroni
  PATRONI_RESTAPI_PASSWORD: ${DB_PASSWORD}

services:
  etcd1:
    <<: *etcd
    volumes: ["etcd1:/data"]
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380

  etcd2:
    <<: *etcd
    volumes: ["etcd2:/data"]
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380

  etcd3:
    <<: *etcd
    volumes: ["etcd3:/data"]
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380

  pg1:
    <<: *postgres
    volumes: ["pg1:/var/lib/postgresql"]
    environment:
      <<: *postgres-environment
      PATRONI_NAME: pg1
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg1:5432
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg1:8008

  pg2:
    <<: *postgres
    volumes: ["pg2:/var/lib/postgresql"]
    environment:
      <<: *postgres-environment
      PATRONI_NAME: pg2
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg2:5432
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg2:8008

  pg3:
    <<: *postgres
    volumes: ["pg3:/var/lib/postgresql"]
    environment:
      <<: *postgres-environment
      PATRONI_NAME: pg3
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg3:5432
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg3:8008

configs:
  patroni: {file: patroni.yml}

volumes:
  etcd1:
  etcd2:
  etcd3:
  pg1:
  pg2:
  pg3:
