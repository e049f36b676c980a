#!/bin/sh
# `write N` stores a number, and succeeds if that is acknowledged. `read` lists all numbers.
set -eu

api() {
    curl -fsS -u guest:guest -X "$1" "localhost:15672/api/$2" -d "${3:-}"
}

case $1 in
write)
    api PUT queues/%2F/numbers '{"durable": true, "arguments": {"x-queue-type": "quorum"}}'
    message='{"routing_key": "numbers", "properties": {}, "payload_encoding": "string", "payload": "'$2'"}'
    api POST exchanges/%2F/amq.default/publish "$message" | grep '"routed":true'
    ;;
read)
    # All three must be one cluster.
    api GET nodes | grep -o '"running":true' | wc -l | grep -qx 3
    api POST queues/%2F/numbers/get '{"count": 1000, "ackmode": "ack_requeue_true", "encoding": "auto"}' |
        grep -o '"payload":"[0-9]*' | cut -d'"' -f4
    ;;
esac
