x-redis: &redis
  image: apps:1
  restart: unless-stopped
  command:
    - sh
    - -c
    - |
      [ -f /data/redis.conf ] || echo "$$ROLE" >/data/redis.conf
      exec redis-server /data/redis.conf --dir /data --appendonly yes --protected-mode no
  environment: {TZ: $TZ, ROLE: replicaof redis1 6379}
  healthcheck: {test: redis-cli ping, interval: 2s}
  x-swarm: {group: redis}

x-sentinel: &sentinel
  image: apps:1
  restart: unless-stopped
  command:
    - sh
    - -c
    - |
      [ -f /data/sentinel.conf ] || cat >/data/sentinel.conf <<END
      sentinel resolve-hostnames yes
      sentinel monitor main redis1 6379 2
      sentinel down-after-milliseconds main 5000
      sentinel failover-timeout main 10000
      END
      exec redis-server /data/sentinel.conf --sentinel
  environment: {TZ: $TZ}
  depends_on: [redis1, redis2, redis3]
  x-swarm: {group: sentinel}

services:
  redis1: {<<: *redis, volumes: ["redis1:/data"], environment: {TZ: $TZ}}
  redis2: {<<: *redis, volumes: ["redis2:/data"]}
  redis3: {<<: *redis, volumes: ["redis3:/data"]}
  sentinel1: {<<: *sentinel, volumes: ["sentinel1:/data"]}
  sentinel2: {<<: *sentinel, volumes: ["sentinel2:/data"]}
  sentinel3: {<<: *sentinel, volumes: ["sentinel3:/data"]}

volumes:
  redis1:
  redis2:
  redis3:
  sentinel1:
  sentinel2:
  sentinel3:
