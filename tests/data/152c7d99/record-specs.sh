#!/usr/bin/env bash
# Records what 0.6.0 stores for the projects in `specs/projects`, on the manager `old-1` and the worker `old-2`. Each result
# is an encoded `StoreSnapshot` with all objects of the cluster:
#
#   specs/deployed.binpb      after the commands of all projects
#   specs/rolled-back.binpb   after `rollback` in the projects moved, renamed, resent and reset
#
# It needs `age`, `python3`, and Docker Engine 26 or newer, such as that of `tests/engines/unstable.sh`.
# Usage, as root: record-specs.sh "$(just released 152c7d99)"
set -euo pipefail

# The specs name paths in /srv. With mounts of its own, the script leaves that folder of the machine alone.
if [[ -z ${HAS_OWN_MOUNTS:-} ]]; then
    HAS_OWN_MOUNTS=1 exec unshare --mount "$0" "$@"
fi

# shellcheck source=tests/data/recording/machines.sh
source "$(dirname "$0")/../recording/machines.sh"

# Gives each project the same files, of which it mounts some.
create_files() {
    mount --bind "$projects" /srv

    for folder in /srv/*/; do
        mkdir -p "$folder"/{data/inner,data/media,site}
        for file in data/first data/inner/first data/media/first site/index.html app.conf old.conf table; do
            echo first >"$folder/$file"
        done
    done

    mkdir /srv/outside /srv/certificates
    echo first >/srv/certificates/first
}

start_worker() {
    local token
    token=$(swarmctl cluster inspect default | sed -n 's/^ *Worker: *//p')

    start_machine 2
    start_daemon swarmd --hostname old-2 -d "$work/2/state" --engine-addr "$DOCKER_HOST" \
        --listen-control-api "$SWARM_SOCKET" --listen-remote-api 10.77.0.2:4242 \
        --join-addr 10.77.0.1:4242 --join-token "$token"

    use_machine 1
    await sh -c "swarmctl node ls | grep 'old-2 .*READY'"
}

id_of_node() {
    swarmctl node ls | awk -v name="$1" '$2 == name { print $1 }'
}

# `deploy REVISION FLAGS...` deploys the project of this folder.
deploy() {
    REVISION=$1 swarmctl up --resolve-image never "${@:2}"
}

# Moves ./data of a project to the worker, together with the other data of its services.
move_data() {
    local name
    name=$(swarmctl volume ls 2>&1 | grep -oE "\b$1_data-[0-9a-f]{8}\b" | sort -u)
    swarmctl volume move "$name" --to old-2
}

record_direct() {
    cd /srv/direct
    deploy 1
    deploy 2
}

record_sent() {
    cd /srv/sent
    deploy 1 --send-files

    echo second | tee data/first >app.conf
    deploy 2 --send-files
    swarmctl rollback
}

record_renamed() {
    mv /srv/renamed /srv/draft
    cd /srv/draft
    deploy 1
    deploy 2

    mv /srv/draft /srv/renamed
    cd /srv/renamed
    deploy 3
}

record_moved() {
    cd /srv/moved
    SETTINGS=old.conf deploy 1
    deploy 2
    move_data moved
}

record_resent() {
    cd /srv/resent
    deploy 1
    move_data resent
    deploy 2
}

record_reset() {
    cd /srv/reset
    deploy 1

    cp -a /srv/reset /srv/reset-copy
    cd /srv/reset-copy
    deploy 2 --reset-mounts
}

record_stopped() {
    cd /srv/stopped
    deploy 1
    swarmctl stop
}

record_runs() {
    cd /srv/runs
    deploy 1
    swarmctl run --pull never -T db sh -c true
    swarmctl run --pull never --detach --rm tool
}

record_ordered() {
    cd /srv/ordered
    deploy 1
}

record_fresh() {
    cd /srv/fresh
    deploy 1
    swarmctl stop

    rm -r data
    deploy 2
}

record_edited() {
    cd /srv/edited
    deploy 1

    local pin="node.id==$MANAGER_ID"
    docker tag swarm-test:1 swarm-test:2
    swarmctl service update --wait edited_constrained --constraint-add node.role==manager
    swarmctl service update --wait edited_unpinned --constraint-rm "$pin"
    swarmctl service update --wait edited_repinned --constraint "node.id==$WORKER_ID"
    swarmctl service update --wait edited_unmounted --mount-rm /data
    swarmctl service update --wait edited_other-image --image swarm-test:2

    swarmctl stop scaled
    swarmctl service scale --wait edited_scaled=1
}

record_down() {
    cd /srv/down
    deploy 1
    swarmctl down
}

record_plain() {
    swarmctl stack deploy --wait --resolve-image never -c /srv/plain/stack.yaml plain
}

record() {
    "record_$1"
}

roll_back() {
    swarmctl -p "$1" rollback
}

# `for_each FUNCTION PROJECTS...` calls a function for several projects at once, because their commands mostly wait.
for_each() {
    local pids=() status=0
    for project in "${@:2}"; do
        "$1" "$project" &
        pids+=($!)
    done

    for pid in "${pids[@]}"; do
        wait "$pid" || status=$?
    done
    return "$status"
}

# Saves the objects of a backup without its encryption, which would cost each test a second.
save_objects() {
    local passphrase=$data/../passphrase
    swarmctl cluster backup --no-images --passphrase-file "$passphrase" - >"$work/backup.age"

    # `age` reads a passphrase only from a terminal.
    script --quiet --return --command "age --decrypt $work/backup.age >$work/backup" /dev/null <<<"$(<"$passphrase")"
    python3 "$data/../../recording/backup_objects.py" <"$work/backup" >"$data/$1"
}

begin_recording "$(dirname "$0")/specs" "${1:?name the folder with swarmd and swarmctl}"
create_files
start_machine 1
start_manager 1
start_worker

MANAGER_ID=$(id_of_node old-1)
WORKER_ID=$(id_of_node old-2)
export MANAGER_ID WORKER_ID

for_each record moved resent renamed edited sent
for_each record reset fresh runs direct ordered stopped down plain
save_objects deployed.binpb

for_each roll_back moved renamed resent reset
save_objects rolled-back.binpb
