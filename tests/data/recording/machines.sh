# shellcheck shell=bash
# The machines on which a `record.sh` runs the programs of its release. Each has an engine and a network namespace of its
# own. Everything is removed when the script ends.

machines=()
daemons=()

# `begin_recording FOLDER PROGRAMS` takes the folder of a release's test data, and the folder with its programs.
begin_recording() {
    data=$(realpath "$1")
    release=$(basename "$data")
    programs=$(realpath "$2")

    # The cluster stores the paths of directly mounted folders, so the test unpacks the projects at the same place.
    projects=/tmp/swarm-$release
    mkdir "$projects"
    work=$(mktemp -d)
    trap clean_up EXIT

    cp -r "$data/projects/." "$projects"
    export PATH=$programs:$PATH DOCKER_CONFIG=$work XDG_STATE_HOME=$projects/client-state
}

# Repeats a command until it succeeds, for at most a minute.
await() {
    for _ in {1..60}; do
        "$@" &>/dev/null && return
        sleep 1
    done
    "$@"
}

# Directs all later commands to the machine with this number.
use_machine() {
    machine=$1
    namespace=record-$$-$machine
    export DOCKER_HOST=unix://$work/$machine/docker.sock SWARM_SOCKET=$work/$machine/swarm.sock
}

on_machine() {
    nsenter --net="/run/netns/$namespace" "$@"
}

start_daemon() {
    nsenter --net="/run/netns/$namespace" "$@" 2>>"$work/log" &
    daemons=($! "${daemons[@]}")
}

stop_daemons() {
    for pid in "${daemons[@]}"; do
        # The daemon of a removed node has ended by itself.
        kill "$pid" 2>/dev/null || true
        wait "$pid" || true
    done
    daemons=()
}

remove_machine() {
    local inode
    use_machine "$1"
    inode=$(stat --format %i "/run/netns/$namespace")

    # The routers and the resolver of a node outlast its daemon.
    rm -rf "/run/swarmd-network/$inode" "/run/swarmd-keys/$inode"
    find /run/netns -name "swarm-$inode-*" -printf '%f\n' | xargs -r -n 1 ip netns del
    ip netns del "$namespace"
}

clean_up() {
    local status=$?
    set +e
    ((status == 0)) || tail -n 40 "$work/log" >&2

    stop_daemons
    for number in "${machines[@]}"; do
        remove_machine "$number"
    done
    rm -rf "$projects" "$work"
}

# The first machine is also the switch for all others.
connect_machine() {
    if ((machine == 1)); then
        ip -n "$namespace" link add cable type bridge
    else
        ip -n "record-$$-1" link add "port$machine" up master cable type veth peer name cable netns "$namespace"
    fi

    ip -n "$namespace" address add "10.77.0.$machine/24" dev cable
    ip -n "$namespace" link set cable up
    ip -n "$namespace" link set lo up
}

import_images() {
    local root=$work/$machine/image
    mkdir -p "$root/bin"
    cp /bin/busybox "$root/bin"
    for name in cat httpd sh sleep; do
        ln -s busybox "$root/bin/$name"
    done
    tar -C "$root" -cf "$root.tar" bin

    local command='CMD ["sleep", "1000000"]'
    docker import --change "$command" "$root.tar" swarm-test:1
    docker import --change "$command" --change 'VOLUME /state' "$root.tar" database:1
}

# Starts the machine with this number and its engine, and directs all later commands there.
start_machine() {
    use_machine "$1"
    local folder=$work/$machine
    mkdir "$folder"

    ip netns add "$namespace"
    machines+=("$machine")
    connect_machine

    start_daemon dockerd --data-root "$folder/data" --exec-root "$folder/exec" --pidfile "$folder/pid" --host "$DOCKER_HOST"
    await docker info
    import_images
}

# `start_manager NUMBER FLAGS...` starts the manager `old-NUMBER` on the machine with that number.
start_manager() {
    use_machine "$1"
    start_daemon swarmd --hostname "old-$machine" -d "$work/$machine/state" --engine-addr "$DOCKER_HOST" \
        --listen-control-api "$SWARM_SOCKET" --listen-remote-api "10.77.0.$machine:4242" "${@:2}"
    await sh -c "swarmctl node ls | grep 'old-$machine .*READY'"
}

# Starts the first machine, whose data the test gets.
start_cluster() {
    start_machine 1
    start_manager 1

    # The rotation gives the node a certificate that is valid for ten years.
    swarmctl cluster update default --certexpiry 87600h
    swarmctl cluster ca --rotate
}

# The chat accepts only the test message, so the notice of the next problem stays in the outbox.
leave_notice_undelivered() {
    printf 'HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n' >"$work/answer"
    on_machine busybox nc -l -p 8099 -e sh -c "sleep 1; cat $work/answer" &
    await swarmctl cluster update default --notify http://127.0.0.1:8099/planted

    swarmctl cluster update default --backup-due 1s
    sleep 70
}

# `save_backup FILE FLAGS...`
save_backup() {
    swarmctl cluster backup --volumes --passphrase-file "$data/passphrase" "${@:2}" - >"$data/$1"
}

# Ends all daemons, and saves the files of the first machine.
save_files() {
    swarmctl http ca >"$data/http-root.pem"

    stop_daemons
    tar -C "$work/1/state" -czf "$data/../state-$release.tar.gz" .
    tar -C "$work/1/data/volumes" --exclude backingFsBlockDev -czf "$data/engine-volumes.tar.gz" .
    tar -C "$projects" -czf "$data/deployed-projects.tar.gz" .
}
