scope: database

etcd3:
  hosts: etcd1:2379,etcd2:2379,etcd3:2379

restapi:
  listen: 0.0.0.0:8008

bootstrap:
  dcs:
    ttl: 30
    loop_wait: 3
    retry_timeout: 10
    # A commit is acknowledged only when two servers have it.
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
  initdb:
    - encoding: UTF8
    - data-checksums

postgresql:
  listen: 0.0.0.0:5432
  bin_dir: /usr/lib/postgresql/17/bin
  data_dir: /var/lib/postgresql/data
  parameters:
    unix_socket_directories: /tmp
  pg_hba:
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
