# shellcheck shell=bash
# The words of the cases for what the engine has: containers, ports, images, networks and volumes.

# Containers

# `containers SERVICE FLAG...` lists the running replicas. The flags are those of `docker ps`.
containers() {
    server ps --format '{{.ID}}' --filter "label=com.docker.compose.project=$PROJECT" \
        --filter "label=com.docker.compose.service=$1" \
        --filter label=com.docker.compose.oneoff=False "${@:2}" | sort
}

# The same for the containers of `run`, which both tools name after the service.
one_offs() {
    server ps --format '{{.ID}}' --filter "name=${PROJECT}[-_]$1-run-" "${@:2}" | sort
}

count() {
    "$@" | wc -l
}

replica() {
    containers "$1" --filter "label=com.docker.compose.container-number=$2" "${@:3}"
}

replica_numbers() {
    containers "$1" --format '{{.Label "com.docker.compose.container-number"}}'
}

inspect() {
    server inspect --format "$2" "$(containers "$1")"
}

inside() {
    server exec "$(containers "$1")" "${@:2}"
}

# `each CHECK SERVICE...`
each() {
    local service
    for service in "${@:2}"; do
        at_once "$1" "$service" || return
    done
}

# States

# `replicas SERVICE NUMBER` counts those that run.
replicas() {
    at_once gives "$2" count containers "$1"
}

numbered() {
    at_once gives "${*:2}" replica_numbers "$1"
}

states() {
    containers "$1" --all --format '{{.State}}' | uniq
}

is_running() {
    gives 1 count containers "$1"
}

is_exited() {
    gives exited states "$1"
}

is_created() {
    gives created states "$1"
}

is_absent() {
    gives '' containers "$1" --all && gives '' one_offs "$1" --all
}

has_completed() {
    is_exited "$1" && not gives '' containers "$1" --all --filter exited=0
}

has_started() {
    not never_started "$1"
}

has_no_leftovers() {
    gives '' containers "$1" --filter status=exited
}

is_healthy() {
    gives healthy inspect "$1" '{{.State.Health.Status}}'
}

running() { each is_running "$@"; }
exited() { each is_exited "$@"; }
created() { each is_created "$@"; }
absent() { each is_absent "$@"; }
completed() { each has_completed "$@"; }
started() { each has_started "$@"; }
healthy() { each is_healthy "$@"; }

# The originals look at all containers of a service, and so also find one that was replaced.
no_leftovers() { each has_no_leftovers "$@"; }

never_started() {
    gives '' containers "$1" --filter status=running --filter status=exited
}

# `one_offs_are SERVICE STATE...` takes one state for each container.
one_offs_are() {
    at_once gives "${*:2}" one_offs "$1" --all --format '{{.State}}'
}

# Names and labels, for the originals that find a container by them

# `named SERVICE [NUMBER]`
named() {
    server container inspect "$PROJECT-$1-${2:-1}" >/dev/null
}

one_offs_are_labelled() {
    not gives '' one_offs "$1" --all --filter "label=com.docker.compose.project=$PROJECT" \
        --filter "label=com.docker.compose.service=$1" --filter label=com.docker.compose.oneoff=True
}

has_label() {
    not gives '' containers "$1" --filter "label=$2"
}

network_has_label() {
    not gives '' server network ls --quiet --filter "name=${PROJECT}_default" --filter "label=$1"
}

# Changes

declare -A remembered_ids remembered_start

last_start() {
    containers "$1" --all | xargs -r docker --host "$CASE_SERVER_ENGINE" inspect \
        --format '{{.State.StartedAt}}' | sort | tail -n 1
}

# Notes the containers of services that have started, for the checks below.
remember() {
    local service
    for service; do
        remembered_ids[$service]=$(containers "$service" --all | paste -sd ' ')
        remembered_start[$service]=$(last_start "$service")
        [[ -n ${remembered_start[$service]} ]] || return
    done
}

has_same_containers() {
    gives "${remembered_ids[$1]}" containers "$1" --all
}

has_started_again() {
    [[ $(last_start "$1") > ${remembered_start[$1]} ]]
}

runs_in_new_container() {
    local id
    id=$(containers "$1") && [[ -n $id && ${remembered_ids[$1]} != *"$id"* ]]
}

has_no_remembered_container() {
    local id
    for id in ${remembered_ids[$1]}; do
        not server container inspect "$id" || return
    done
}

# The services have the same containers, in whatever state.
kept() { each has_same_containers "$@"; }

# The programs have started again, in the same containers or in new ones.
restarted() { each has_started_again "$@"; }

replaced() { each runs_in_new_container "$@"; }
old_containers_removed() { each has_no_remembered_container "$@"; }

# The same containers have not started again, also not a moment later.
untouched() {
    local service
    settle
    for service; do
        has_same_containers "$service" || return
        not has_started_again "$service" || return
    done
}

# A program needs a moment after its start under either tool. The originals leave that to luck.

await_output() {
    eventually has_printed "$@"
}

# `has_printed SERVICE TEXT` asks the engine.
has_printed() {
    local id
    for id in $(containers "$1" --all); do
        if [[ $(server logs "$id") == *"$2"* ]]; then
            return 0
        fi
    done
    return 1
}

await_server() {
    eventually inside "$1" wget -qO- 127.0.0.1
}

# Ports, images, networks and volumes

# `answers PORT TEXT`
answers() {
    gives "$2" fetch "$1"
}

fetch() {
    timeout 3 busybox wget -Y off -qO- "http://$CASE_SERVER_ADDRESS:$1/"
}

# Like `answers`, for the port that the tool has assigned to port 80 of a service. The originals
# ask for the port at once, and repeat the request for 20 seconds.
service_answers() {
    without_files compose -p "$PROJECT" port "$1" 80
    within 20 answers "$(output | sed -n '1s/.*://p')" "$2"
}

image_exists() {
    docker image inspect "$@" >/dev/null
}

# The services have images under Compose's default names, on the user's machine.
built() {
    image_exists "${@/#/$PROJECT-}"
}

image_label() {
    docker image inspect --format "{{index .Config.Labels \"$2\"}}" "$1"
}

networks() {
    server network ls --filter "name=$PROJECT" --format '{{.Name}}' | sort
}

# A cluster creates a network on an engine only when a container needs it.
network_exists() {
    if [[ $CASE_TOOL == swarmctl ]]; then
        "$CASE_PROGRAM" network inspect "$1"
    else
        server network inspect "$1"
    fi
}

# `volume_file VOLUME FILE` prints a file in a volume of the project.
volume_file() {
    local folder
    folder=$(server volume inspect --format '{{.Mountpoint}}' "${PROJECT}_$1") && cat "$folder/$2"
}
