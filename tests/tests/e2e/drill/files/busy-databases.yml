name: shop
x-quick: &quick
  restart: always
  network_mode: none
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1s}}
services:
  postgres:
    <<: *quick
    image: POSTGRES_IMAGE
    volumes: [postgres:/data]
    healthcheck:
      test: psql -h 127.0.0.1 -U postgres -c 'select 1'
      interval: 1s
  mariadb:
    <<: *quick
    image: MARIADB_IMAGE
    # The pool is smaller than the table, so pages are written all the time, asynchronously and past the page cache.
    command: >
      mariadbd --user=root --datadir=/data --socket=/tmp/socket --skip-grant-tables --skip-networking
      --innodb-flush-method=O_DIRECT --innodb-buffer-pool-size=8M --innodb-log-file-size=8M
    volumes: [./mariadb:/data]
  sqlite:
    <<: *quick
    image: POSTGRES_IMAGE
    user: "0"
    command: sleep 100000
    # The write-ahead log of this file lies in the container.
    volumes: [./shop.db:/app/shop.db]
volumes:
  postgres:
