#!/usr/bin/env bash
# Stores a backup of the cluster with restic. See docs/guides/backups.md.
set -euo pipefail
umask 077

settings=${SWARM_BACKUP_SETTINGS:-/etc/default/swarm-backup}

# The exit code of `swarmctl cluster backup` for a backup that can be restored, but lacks some data.
partial_status=3

usage() {
    cat <<END
Usage: swarm-backup COMMAND

  init              Create the passphrase and the repository, unless they exist
  run               Make a backup, and delete old ones
  fetch FILE [ID]   Download cluster.backup or a dump, by default from the last complete backup
  restic ARGS       Run restic on the repository

The settings are in $settings.
END
}

fail() {
    echo "Error: $*" >&2
    exit 1
}

read_settings() {
    FOLDER=/var/backups/swarm
    BACKUP_FLAGS=(--stop)
    KEEP=(--keep-within 2d --keep-daily 7 --keep-weekly 4)
    DUMP_TIMEOUT=1h
    OVERDUE_AFTER=26h
    declare -gA DUMPS=()
    export RESTIC_PASSWORD_FILE=/etc/swarmd/passphrase
    # Only the settings may name the repository, because the timer has no other source.
    unset RESTIC_REPOSITORY

    [[ -r $settings ]] || fail "cannot read $settings: check that it exists, and run this as root"
    set -o allexport
    # shellcheck source=/dev/null
    source "$settings"
    set +o allexport

    [[ -n ${RESTIC_REPOSITORY:-} ]] || fail "set RESTIC_REPOSITORY in $settings"
    for name in "${!DUMPS[@]}"; do
        [[ $name =~ ^[[:alnum:]][[:alnum:]._-]*$ && $name != cluster.backup ]] ||
            fail "choose another file name for DUMPS[$name], with only letters, digits and ._-"
    done
    command -v restic >/dev/null || fail "restic is missing: install it"
}

expect_next_backup() {
    swarmctl cluster update default --backup-due "$OVERDUE_AFTER" >/dev/null
}

initialize() {
    if restic cat config &>/dev/null; then
        echo "The repository exists already."
        echo "If this cluster has no complete backup yet, it cannot report an overdue one: run \`swarm-backup run\`."
        return
    fi

    # A new passphrase gets its name only with its repository, so that it is not taken for that of an existing one.
    local passphrase=$RESTIC_PASSWORD_FILE
    if [[ ! -e $passphrase ]]; then
        passphrase=$passphrase.new
        mkdir -p "$(dirname "$passphrase")"
        [[ -s $passphrase ]] || head -c 32 /dev/urandom | base64 >"$passphrase"
    fi

    restic init --password-file "$passphrase" ||
        fail "cannot create the repository: if it exists, put its passphrase in $RESTIC_PASSWORD_FILE"
    [[ -e $RESTIC_PASSWORD_FILE ]] || mv "$passphrase" "$RESTIC_PASSWORD_FILE"

    echo "Keep a copy of $RESTIC_PASSWORD_FILE outside the cluster. Nothing can be restored without it."
    expect_next_backup
}

# Pipes the output of a command into a snapshot with one file, and returns the status of that command.
# restic cannot tell whether its input is whole, so the snapshot is `unfinished` until the end of the run.
upload() {
    local name=$1
    shift

    # A process that outlives this run must not keep the lock.
    "$@" </dev/null {lock}<&- | restic backup --stdin --stdin-filename "$name" --tag "unfinished,$run_id"
    local statuses=("${PIPESTATUS[@]}")

    ((statuses[1] == 0)) || return 1
    return "${statuses[0]}"
}

print_dump() {
    timeout --kill-after 1m "$DUMP_TIMEOUT" bash -e -o pipefail -c "${DUMPS[$1]}"
}

print_cluster() {
    swarmctl cluster backup --volumes --plain-data --require-complete "${BACKUP_FLAGS[@]}" \
        --passphrase-file "$RESTIC_PASSWORD_FILE" -
}

has_content() {
    [[ $(restic stats --json --tag "$run_id" --path "/$1") == *'"total_size":'[1-9]* ]]
}

# Uploads everything. Lists the files that can be restored in `saved`, and fails if anything is missing.
upload_all() {
    local status=0

    for name in "${!DUMPS[@]}"; do
        if upload "$name" print_dump "$name" && has_content "$name"; then
            saved+=("$name")
        else
            echo "Error: $name is not saved: its command or restic failed, or it was empty or took over $DUMP_TIMEOUT" >&2
            status=1
        fi
    done

    upload cluster.backup print_cluster
    case $? in
    0) saved+=(cluster.backup) ;;
    "$partial_status")
        saved+=(cluster.backup)
        status=1
        ;;
    *) status=1 ;;
    esac

    return $status
}

# Deletes broken and old snapshots. Each tag is counted by itself, so partial snapshots never displace a complete one.
prune() {
    local listing
    listing=$(restic snapshots --json --host "$HOSTNAME" --tag unfinished)
    { grep --only-matching --perl-regexp '"id":"\K\w+' <<<"$listing" || true; } | xargs --no-run-if-empty restic forget --quiet

    restic forget --quiet --host "$HOSTNAME" --tag complete --tag partial --group-by paths,tags "${KEEP[@]}" --prune
}

run_backup() {
    [[ -e $RESTIC_PASSWORD_FILE ]] || fail "$RESTIC_PASSWORD_FILE is missing: run \`swarm-backup init\`"
    exec {lock}<"$RESTIC_PASSWORD_FILE"
    flock --nonblock "$lock" || fail "another backup is running: wait for it"

    # This removes the lock of a run that was killed. It also finds an unreachable repository before any service stops.
    restic unlock --quiet

    run_id=run-$EPOCHSECONDS-$$
    saved=()
    local tag=complete
    upload_all || tag=partial

    for name in "${saved[@]}"; do
        restic tag --quiet --tag "$run_id" --path "/$name" --set $tag
    done
    if [[ $tag == complete ]]; then
        expect_next_backup || fail "the backup is complete, but the cluster was not told and will report it as overdue"
    fi

    prune
    ((${#saved[@]} > 0)) || fail "nothing was saved: see the errors above"
    [[ $tag == complete ]] || fail "the backup is partial: see the errors above"
}

# Downloads one file into FOLDER, where only root can read it.
fetch() {
    local name=$1
    local snapshot=(--tag complete --path "/$name" latest)
    (($# == 1)) || snapshot=("$2")

    mkdir -p "$FOLDER"
    unfinished=$FOLDER/.unfinished-$$
    trap 'rm -f "$unfinished"' EXIT

    restic dump --quiet "${snapshot[@]}" "/$name" >"$unfinished" ||
        fail "cannot download $name: \`swarm-backup restic snapshots\` lists the files and their IDs"
    mv "$unfinished" "$FOLDER/$name"
    echo "$FOLDER/$name"
}

case "$*" in
init)
    read_settings
    initialize
    ;;
run)
    read_settings
    run_backup
    ;;
"fetch "*)
    read_settings
    fetch "${@:2}"
    ;;
"restic "*)
    read_settings
    exec "$@"
    ;;
-h | --help) usage ;;
*)
    usage >&2
    exit 2
    ;;
esac
