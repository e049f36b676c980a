#!/usr/bin/env bash
# Runs one case in an empty folder, as a project of its own.
#
#   run-case.sh --list      prints the names of all cases
#   run-case.sh --prepare   creates the image of the cases on both engines
#   run-case.sh NAME        runs the function case_NAME
#
# The environment describes the side:
#
#   CASE_TOOL             compose or swarmctl
#   CASE_PROGRAM          the path of that tool; swarmctl also needs SWARM_SOCKET or SWARM_CONTEXT
#   DOCKER_HOST           the engine of the user's machine, which builds
#   CASE_SERVER_ENGINE    the engine that runs the containers
#   CASE_SERVER_ADDRESS   the IP address of published ports
#   SWARM_TEST_BUILDX     optional: the path of docker-buildx
#
# A case succeeds if it finds exactly the differences that exceptions.tsv lists for it.
set -euo pipefail

here=$(dirname "$(realpath "$0")")
# Keep it below ten minutes: some cases show that a tool does not wait for a period of that length.
time_limit=${CASE_TIME_LIMIT:-450}
: "${1:?usage: run-case.sh --list | --prepare | NAME}"

# Nothing listens on this port, so every pull fails at once.
export REGISTRY=127.0.0.1:1
export IMAGE=$REGISTRY/base:1

for file in "$here"/{effects,containers,differences}.sh "$here"/cases/*.sh; do
    # shellcheck source=/dev/null
    source "$file"
done

list_cases() {
    compgen -A function case_ | sed 's/^case_//'
}

# The image has all programs of busybox. Its command serves /www on port 80 until SIGTERM.
prepare_image() {
    local program
    root=$(mktemp -d)
    trap 'rm -rf "$root"' EXIT

    chmod 755 "$root"
    mkdir -m 1777 "$root/tmp"
    install -D /bin/busybox "$root/bin/busybox"
    for program in $(/bin/busybox --list | grep -vx busybox); do
        ln -s busybox "$root/bin/$program"
    done
    write "$root/www/index.html" <<<'base page'
    write "$root/bin/serve" <<<$'#!/bin/sh\ntrap "exit 0" TERM\nhttpd -f -h /www &\nwait'
    write "$root/bin/idle" <<<$'#!/bin/sh\ntrap "exit 0" TERM\nsleep 100000 &\nwait'
    chmod +x "$root"/bin/{serve,idle}

    tar -C "$root" -c . | docker import --change 'CMD ["serve"]' - "$IMAGE"
    if [[ $CASE_SERVER_ENGINE != "$DOCKER_HOST" ]]; then
        docker save "$IMAGE" | server load
    fi
}

# Gives the case a project, 20 ports from PORT on, two subnets and its own settings of the tools.
isolate_case() {
    local number=$1
    PROJECT=$(printf 'c%03dx%04x' "$number" $RANDOM)
    SCRATCH=$(mktemp -d)
    export PROJECT SCRATCH
    export PORT=$((20000 + 20 * number)) SUBNET=10.200.$number OTHER_SUBNET=10.201.$number
    export DOCKER_CONFIG=$SCRATCH/docker XDG_STATE_HOME=$SCRATCH/state
    unset DOCKER_CONTEXT "${!COMPOSE_@}"

    mkdir -p "$SCRATCH"/{"$PROJECT",elsewhere} "$DOCKER_CONFIG/cli-plugins"
    touch "$SCRATCH"/{command,warnings,stdout,stderr,seen,unlisted}
    if [[ -n ${SWARM_TEST_BUILDX:-} ]]; then
        ln -s "$SWARM_TEST_BUILDX" "$DOCKER_CONFIG/cli-plugins/docker-buildx"
    fi
}

# Everything that a case creates has the project in its name or its labels.
clean_up() {
    local engine=(docker --host "$CASE_SERVER_ENGINE") own=(--quiet --filter "name=$PROJECT")
    set +e
    rm -f "$DOCKER_CONFIG/config.json"

    if [[ $CASE_TOOL == swarmctl ]]; then
        "$CASE_PROGRAM" service ls --format '{{.Name}}' | grep "^$PROJECT.*-run-" |
            xargs -r "$CASE_PROGRAM" service rm
        timeout 20 "$CASE_PROGRAM" stack rm --detach=false "$PROJECT"
    fi
    server ps --all --format '{{.ID}} {{.Names}} {{.Labels}}' | grep "$PROJECT" | cut -d' ' -f1 |
        xargs -r "${engine[@]}" rm --force --volumes
    if [[ $CASE_TOOL == compose ]]; then
        server network ls "${own[@]}" | xargs -r "${engine[@]}" network rm
    fi
    server volume ls "${own[@]}" | xargs -r "${engine[@]}" volume rm
    docker images --format '{{.Repository}}:{{.Tag}}' | grep "$PROJECT" |
        xargs -r docker rmi --no-prune
    rm -rf "$SCRATCH"
}

run_with_time_limit() {
    local name=$1 number code=0
    if ! number=$(list_cases | grep -nx -- "$name" | cut -d: -f1); then
        echo "there is no case $name" >&2
        exit 64
    fi
    isolate_case "$number"
    trap 'clean_up &>/dev/null' EXIT
    select_rows "$here/exceptions.tsv" "$name" >"$SCRATCH/listed"

    timeout --kill-after 5 "$time_limit" "$here/run-case.sh" --inside "$name" </dev/null || code=$?
    if ((code != 0)); then
        differs "(the case has ended with $code; 124 means that its time was up)"
    fi

    surprises | tee "$SCRATCH/surprises"
    [[ ! -s $SCRATCH/surprises ]]
}

run_inside() {
    cd "$SCRATCH/$PROJECT"
    set +e -E
    trap note_failed_line ERR
    trap 'jobs -p | xargs -r kill 2>/dev/null || true' EXIT

    "case_$1" >/dev/null
    exit 0
}

case $1 in
--list) list_cases ;;
--prepare) prepare_image ;;
--inside) run_inside "$2" ;;
*) run_with_time_limit "$1" ;;
esac
