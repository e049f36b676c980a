#!/bin/sh
# `write N` stores a number, and succeeds if that is acknowledged. `read` lists all numbers.
set -eu

for sentinel in sentinel1 sentinel2 sentinel3; do
    primary=$(timeout 2 redis-cli -h $sentinel -p 26379 sentinel get-master-addr-by-name main | head -1)
    [ -z "$primary" ] || break
done

case $1 in
write) printf 'sadd numbers %s\nwait 1 2000\n' "$2" | timeout 4 redis-cli -h "$primary" | xargs | grep -x '1 [12]' ;;
read)
    # A server that Sentinel knows by two addresses counts twice.
    for sentinel in sentinel1 sentinel2 sentinel3; do
        redis-cli -h $sentinel -p 26379 info sentinel | grep -q 'slaves=2,sentinels=3'
    done
    redis-cli -h "$primary" info replication | grep -c state=online | grep -qx 2
    redis-cli -h "$primary" smembers numbers
    ;;
esac
