# shellcheck shell=bash
# The words of the cases. A case ends at its first line that fails.
# Cases and their compose files can use PROJECT, IMAGE, REGISTRY, PORT, SUBNET and OTHER_SUBNET.

# Ends the case as `refused` or `differed`, and records the lines of the case that led here.
end_case() {
    local verdict=$1 frame file line
    for ((frame = 1; frame < ${#BASH_SOURCE[@]}; frame++)); do
        file=${BASH_SOURCE[frame]}
        line=${BASH_LINENO[frame - 1]}
        if [[ ${file%/*} == */cases ]]; then
            echo "$verdict at ${file##*/}:$line: $(sed -n "${line}s/^ *//p" "$file")"
        fi
    done >"$SCRATCH/failure"

    if [[ $verdict == refused ]]; then
        exit 2
    fi
    exit 1
}

# Files

write() {
    mkdir -p "$(dirname "$1")"
    cat >"$1"
}

# Writes FOLDER/Dockerfile, with the other arguments as the instructions after FROM.
dockerfile() {
    printf '%s\n' "FROM $IMAGE" "${@:2}" | write "$1/Dockerfile"
}

# Writes a compose file whose services only run the image.
plain_services() {
    {
        echo 'services:'
        printf "  %s: {image: \$IMAGE}\n" "$@"
    } >compose.yaml
}

# Commands

attempt() {
    echo "$*" >"$SCRATCH/command"
    grep '^Warning' "$SCRATCH/stderr" >>"$SCRATCH/warnings" || true
    "$CASE_PROGRAM" "$@" >"$SCRATCH/stdout" 2>"$SCRATCH/stderr"
}

# Runs a command of the tool that must succeed.
compose() {
    attempt "$@" || end_case refused
}

# Runs a command of the tool that must fail, and not because the tool does not understand it.
fails() {
    local misunderstood='unknown (command|flag|shorthand)|(unexpected|invalid) (argument|value)'
    misunderstood+="|not supported|a cluster cannot do this|^See '.* --help'"
    if attempt "$@"; then
        end_case differed
    elif grep -qiE "$misunderstood" "$SCRATCH/stderr"; then
        end_case refused
    fi
}

# Runs a command of the tool that must pass on the exit code of a container.
exits_with() {
    local code=0
    attempt "${@:2}" || code=$?
    if ((code != $1 && code != 0)) && [[ -s $SCRATCH/stderr ]]; then
        end_case refused
    fi
    ((code == $1))
}

# Runs `compose` or `in_background` in a folder without compose files.
without_files() {
    local folder=$PWD
    cd "$SCRATCH/elsewhere" || return
    "$@"
    cd "$folder" || return
}

in_background() {
    "$CASE_PROGRAM" "$@" &>"$SCRATCH/background" &
    background_pid=$!
    background_command=$*
}

# Also makes the background command the last command, whose output the checks read.
background_goes_on() {
    local has_ended=false
    kill -0 "$background_pid" 2>/dev/null || has_ended=true
    echo "$background_command" >"$SCRATCH/command"
    cp "$SCRATCH/background" "$SCRATCH/stdout"
    : >"$SCRATCH/stderr"

    if $has_ended; then
        wait "$background_pid" || end_case refused
        end_case differed
    fi
}

background_mentions() {
    background_goes_on && mentions "$@"
}

server() {
    docker --host "$CASE_SERVER_ENGINE" "$@"
}

# Checks of any command

# Unlike `!`, this ends a case.
not() {
    ! "$@" &>/dev/null
}

# Repeats a check until it passes. The wait includes all the work of `swarmctl up -d`, for several
# cases on one engine, beside other tests.
eventually() {
    local deadline=$((SECONDS + ${CASE_PATIENCE:-120}))
    until "$@" &>"$SCRATCH/try"; do
        if ((SECONDS >= deadline)); then
            cat "$SCRATCH/try" >&2
            return 1
        fi
        sleep 0.3
    done
}

# `gives TEXT COMMAND...` checks the whole output of a command, with spaces for line breaks.
gives() {
    local actual
    actual=$("${@:2}" | paste -sd ' ') || return
    if [[ $actual != "$1" ]]; then
        echo "${*:2}: expected '$1', got '$actual'" >&2
        return 1
    fi
}

# The standard output of the tool's last command

output() {
    cat "$SCRATCH/stdout"
}

# Checks for a whole line.
prints() {
    grep -qxF -- "$1" "$SCRATCH/stdout"
}

matches() {
    grep -qE -- "$1" "$SCRATCH/stdout"
}

mentions() {
    local text
    for text; do
        grep -qF -- "$text" "$SCRATCH/stdout" || return
    done
}

# `logs_mention TEXT ARGUMENT...` runs `logs`.
logs_mention() {
    compose logs "${@:2}" && mentions "$1"
}

# Containers

# `containers SERVICE FLAG...` lists the running replicas. The flags are those of `docker ps`.
containers() {
    server ps --format '{{.ID}}' --filter "label=com.docker.compose.project=$PROJECT" \
        --filter "label=com.docker.compose.service=$1" \
        --filter label=com.docker.compose.oneoff=False "${@:2}" | sort
}

# The same for the containers of `run`, which both tools name after the service.
one_offs() {
    server ps --quiet --filter "name=${PROJECT}[-_]$1-run-" "${@:2}" | sort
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

start_time() {
    inspect "$1" '{{.State.StartedAt}}'
}

# The states below may take a moment to arrive, because `swarmctl up -d` does not wait.

replicas() {
    eventually gives "$2" count containers "$1"
}

numbered() {
    eventually gives "${*:2}" replica_numbers "$1"
}

running() {
    local service
    for service; do
        replicas "$service" 1
    done
}

# No container runs. One may exist.
stopped() {
    local service
    for service; do
        replicas "$service" 0
    done
}

absent() {
    local service
    for service; do
        eventually gives '' containers "$service" --all
    done
}

# The program has run, and has exited with 0.
completed() {
    local service
    for service; do
        eventually not gives '' containers "$service" --filter status=exited --filter exited=0
        stopped "$service"
    done
}

never_started() {
    gives '' containers "$1" --filter status=running --filter status=exited
}

healthy() {
    gives healthy inspect "$1" '{{.State.Health.Status}}'
}

declare -A remembered_id remembered_start

# Waits until the services run, and notes their containers for the checks below.
remember() {
    local service
    running "$@"
    for service; do
        remembered_id[$service]=$(containers "$service")
        remembered_start[$service]=$(start_time "$service")
    done
}

# Gives a change that must not happen the time to show.
settle() {
    sleep 2
}

same_container() {
    gives "${remembered_id[$1]}" replica "$1" 1
}

untouched() {
    local service
    settle
    for service; do
        gives "${remembered_start[$service]}" start_time "$service"
    done
}

has_started_again() {
    local start
    start=$(start_time "$1") && [[ $start != "${remembered_start[$1]}" ]]
}

# The program has started again, in the same container or in a new one.
restarted() {
    local service
    for service; do
        eventually has_started_again "$service"
    done
}

replaced() {
    restarted "$1"
    not same_container "$1"
}

# Ports, images, networks and volumes

# `answers PORT TEXT [PATH]`
answers() {
    eventually gives "$2" fetch "$1" "${3:-}"
}

fetch() {
    timeout 3 busybox wget -Y off -qO- "http://$CASE_SERVER_ADDRESS:$1/${2:-}"
}

# Like `answers`, for the port that the tool has assigned to port 80 of a service.
service_answers() {
    running "$1"
    without_files compose -p "$PROJECT" port "$1" 80
    answers "$(output | sed -n '1s/.*://p')" "${@:2}"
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
