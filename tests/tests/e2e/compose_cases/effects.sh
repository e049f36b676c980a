# shellcheck shell=bash
# The words of the cases for files, commands and their output. containers.sh has those for the engine.
# Cases and their compose files can use PROJECT, IMAGE, REGISTRY, PORT, SUBNET and OTHER_SUBNET.
#
# Each line of a case is a check, and is made at once. `within` and `in_time` stand where the original
# test waits. `eventually` stands only before what the original does not check.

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

# Runs a command of the tool, and returns its exit code.
attempt() {
    current_line >"$SCRATCH/command"
    grep '^Warning' "$SCRATCH/stderr" >>"$SCRATCH/warnings" || true
    timeout --foreground "${command_seconds:-0}" "$CASE_PROGRAM" "$@" \
        >"$SCRATCH/stdout" 2>"$SCRATCH/stderr"
}

# The exit code of `timeout` when the time is up.
timed_out=124

# Runs a command of the tool that must succeed.
compose() {
    local code=0
    attempt "$@" || code=$?
    if ((code == timed_out)); then
        differs '(times out)'
    elif ((code != 0)); then
        end_as_refused
    fi
}

was_misunderstood() {
    local signs='unknown (command|flag|shorthand)|(unexpected|invalid) (argument|value)'
    signs+="|not supported|a cluster cannot do this|^See '.* --help'"
    grep -qiE "$signs" "$SCRATCH/stderr"
}

# Runs a command of the tool that must fail, and not because the tool does not understand it.
fails() {
    if attempt "$@"; then
        differs '(succeeds)'
    elif was_misunderstood; then
        end_as_refused
    fi
}

# `rejects PATTERN ARGUMENT...` also expects the exit code 1, and an error that names the cause.
rejects() {
    local code=0
    attempt "${@:2}" || code=$?

    if ((code == 0)); then
        differs '(succeeds)'
    elif ((code == timed_out)); then
        differs '(times out)'
    elif was_misunderstood; then
        end_as_refused
    else
        ((code == 1)) || differs "(exits with $code)"
        says "$1" || differs '(names no cause)'
    fi
}

# Runs a command of the tool that must pass on the exit code of a container.
exits_with() {
    local code=0
    attempt "${@:2}" || code=$?
    if ((code != $1 && code != 0)) && [[ -s $SCRATCH/stderr ]]; then
        end_as_refused
    fi
    ((code == $1))
}

# Asks for the next word as Compose's script for the shell does. Only the output counts.
completions() {
    attempt __complete "$@" '' || true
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
    background_command=$(current_line)
}

# Also makes the background command the last command, whose output the checks read.
background_goes_on() {
    local has_ended=false
    kill -0 "$background_pid" 2>/dev/null || has_ended=true
    echo "$background_command" >"$SCRATCH/command"
    cp "$SCRATCH/background" "$SCRATCH/stdout"
    : >"$SCRATCH/stderr"

    if $has_ended; then
        wait "$background_pid" || end_as_refused
        return 1
    fi
}

background_mentions() {
    background_goes_on && mentions "$@"
}

server() {
    docker --host "$CASE_SERVER_ENGINE" "$@"
}

# Time

# Stretches a time limit of an original test by the load for each processor, so that a busy machine
# fails no case. A limit of a few seconds would be a race on any machine.
stretched() {
    local seconds_min=10 seconds_max=300
    local load factor seconds
    read -r load _ </proc/loadavg

    factor=$((${load%.*} / $(nproc) + 1))
    seconds=$((factor * ($1 < seconds_min ? seconds_min : $1)))
    echo $((seconds > seconds_max ? seconds_max : seconds))
}

# `in_time SECONDS COMMAND...` limits the time of `compose` or `rejects`.
in_time() {
    local command_seconds
    command_seconds=$(stretched "$1")
    "${@:2}"
}

# `within SECONDS CHECK...` repeats a check for as long as the original test does.
within() {
    local deadline=$((SECONDS + $(stretched "$1")))
    until "${@:2}" &>"$SCRATCH/try"; do
        if ((SECONDS >= deadline)); then
            cat "$SCRATCH/try" >&2
            return 1
        fi
        sleep 0.3
    done
}

# Repeats a check for long enough that several cases can share an engine, beside other tests.
eventually() {
    within "${CASE_PATIENCE:-120}" "$@"
}

# Gives a change that must not happen the time to show.
settle() {
    sleep 2
}

# Checks of any command

# Unlike `!`, this counts as a failed check.
not() {
    if "$@" &>/dev/null; then
        return 1
    fi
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

# The output of the tool's last command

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

# Checks both standard output and standard error for a pattern, in any case of letters.
says() {
    grep -qiE -- "$1" "$SCRATCH"/{stdout,stderr}
}

# `has_setting KEY VALUE` checks a line of YAML or JSON, with or without quotes.
has_setting() {
    matches "(^|[ \"])$1\"?: [\"']?$2[\"']?,?$"
}

# `logs_mention TEXT ARGUMENT...` runs `logs`.
logs_mention() {
    compose logs "${@:2}" && mentions "$1"
}
