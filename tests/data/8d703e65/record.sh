#!/usr/bin/env bash
# Records the test data of 0.4.0 with the programs of that release, on an engine and a network of its own.
# Usage, as root: record.sh "$(just released 8d703e65)"
set -euo pipefail

programs=$(realpath "${1:?name the folder with swarmd and swarmctl}")
data=$(realpath "$(dirname "$0")")

# The cluster stores the paths of directly mounted folders, so the test unpacks the projects at the same place.
projects=/tmp/swarm-8d703e65
namespace=record-$$
daemons=()

mkdir "$projects"
work=$(mktemp -d)
export PATH=$programs:$PATH DOCKER_HOST=unix://$work/docker.sock SWARM_SOCKET=$work/swarm.sock
export DOCKER_CONFIG=$work XDG_STATE_HOME=$projects/client-state

# Repeats a command until it succeeds, for at most a minute.
await() {
    for _ in {1..60}; do
        "$@" &>/dev/null && return
        sleep 1
    done
    "$@"
}

start_daemon() {
    nsenter --net="/run/netns/$namespace" "$@" 2>>"$work/log" &
    daemons=($! "${daemons[@]}")
}

stop_daemons() {
    for pid in "${daemons[@]}"; do
        kill "$pid"
        wait "$pid" || true
    done
    daemons=()
}

clean_up() {
    local status=$?
    set +e
    ((status == 0)) || tail -n 40 "$work/log" >&2

    stop_daemons

    # The routers and the resolver of a node outlast its daemon.
    machine=$(stat --format %i "/run/netns/$namespace")
    rm -rf "/run/swarmd-network/$machine" "/run/swarmd-keys/$machine"
    find /run/netns -name "swarm-$machine-*" -printf '%f\n' | xargs -r -n 1 ip netns del
    ip netns del "$namespace"

    rm -rf "$projects" "$work"
}

start_engine() {
    ip netns add "$namespace"
    ip -n "$namespace" link add cable up type bridge
    ip -n "$namespace" address add 10.77.0.1/24 dev cable
    ip -n "$namespace" link set lo up

    start_daemon dockerd --data-root "$work/data" --exec-root "$work/exec" --pidfile "$work/pid" --host "$DOCKER_HOST"
    await docker info
}

import_images() {
    mkdir -p "$work/image/bin"
    cp /bin/busybox "$work/image/bin"
    for name in cat httpd sh sleep; do
        ln -s busybox "$work/image/bin/$name"
    done
    tar -C "$work/image" -cf "$work/image.tar" bin

    local command='CMD ["sleep", "1000000"]'
    docker import --change "$command" "$work/image.tar" swarm-test:1
    docker import --change "$command" --change 'VOLUME /state' "$work/image.tar" database:1
}

start_manager() {
    start_daemon swarmd --hostname old-1 -d "$work/state" --engine-addr "$DOCKER_HOST" \
        --listen-control-api "$SWARM_SOCKET" --listen-remote-api 10.77.0.1:4242
    await sh -c 'swarmctl node ls | grep READY'

    # The rotation gives the node a certificate that is valid for ten years.
    swarmctl cluster update default --certexpiry 87600h
    swarmctl cluster ca --rotate
}

deploy_and_remove_blog() {
    cd "$projects/blog"
    swarmctl up --resolve-image never
    swarmctl exec -T db sh -c 'echo left post >/posts/first'
    swarmctl down
}

deploy_shop() {
    cd "$projects/shop"
    swarmctl up --resolve-image never --send-files files
    swarmctl up --resolve-image never

    swarmctl exec -T files sh -c 'echo changed upload >/uploads/first.txt; echo new upload >/uploads/second.txt'
    swarmctl exec -T reports sh -c 'echo mounted report >/reports/first'
    swarmctl exec -T db sh -c 'echo image row >/state/rows'
    swarmctl stop worker
}

save() {
    swarmctl http ca >"$data/http-root.pem"
    swarmctl cluster backup --volumes --passphrase-file "$data/passphrase" - >"$data/backup.age"

    stop_daemons
    tar -C "$work/state" -czf "$data/../state-8d703e65.tar.gz" .
    tar -C "$work/data/volumes" --exclude backingFsBlockDev -czf "$data/engine-volumes.tar.gz" .
    tar -C "$projects" -czf "$data/deployed-projects.tar.gz" .
}

trap clean_up EXIT
cp -r "$data/projects/." "$projects"

start_engine
import_images
start_manager
deploy_and_remove_blog
deploy_shop
save
