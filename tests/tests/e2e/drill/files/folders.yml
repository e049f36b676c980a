name: shop
x-quick: &quick
  image: IMAGE
  restart: always
  network_mode: none
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *quick
    user: "0"
    command: sh -c 'busybox chown 999 /data && exec busybox su postgres -c "exec database.sh"'
    stop_signal: SIGINT
    volumes: [./pg:/data]
  app:
    <<: *quick
    user: "0"
    # While this connection is open, new rows stay in the write-ahead log.
    command: sh -c '(echo "select * from entries;"; sleep 100000) | sqlite3 /app/shop.db'
    stop_signal: SIGKILL
    volumes: [.:/app]
