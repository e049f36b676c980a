#!/usr/bin/env bash
# Stores a backup of the cluster with restic. See docs/guides/backups.md.
set -euo pipefail
umask 077

settings=${SWARM_BACKUP_SETTINGS:-/etc/default/swarm-backup}

usage() {
    cat <<END
Usage: swarm-backup COMMAND

  init          Create the passphrase and the repository, unless they exist
  run           Make a backup, upload it, and delete old ones
  restic ARGS   Run restic on the repository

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
        [[ $name != */* && $name != cluster.age ]] || fail "choose another file name for DUMPS[$name], without a folder"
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

# Writes one dump, which gets its name only if its command succeeds.
write_dump() {
    local name=$1
    local command=(timeout --kill-after 1m "$DUMP_TIMEOUT" bash -e -o pipefail -c "${DUMPS[$name]}")
    rm -f -- "$name"

    # A process that outlives the timeout must not keep the lock.
    if "${command[@]}" </dev/null >"$work/$name" {lock}<&- && [[ -s $work/$name ]]; then
        mv "$work/$name" .
    else
        echo "Error: the command for $name failed, printed nothing, or took longer than $DUMP_TIMEOUT" >&2
        return 1
    fi
}

# Writes cluster.age. The file exists only if it is verified, although it may then lack some data.
write_cluster() {
    local status=0
    rm -f cluster.age

    swarmctl cluster backup --volumes --require-complete "${BACKUP_FLAGS[@]}" \
        --passphrase-file "$RESTIC_PASSWORD_FILE" "$work/cluster.age" || status=$?
    [[ -e $work/cluster.age ]] && mv "$work/cluster.age" . && return "$status"
}

# Uploads files as one snapshot. restic also saves a snapshot of files that it could not read, so the tag is set afterwards.
upload() {
    local tag=$1
    shift
    local unfinished=unfinished-$EPOCHSECONDS-$$

    # A run that was killed has left its lock. This removes only stale ones.
    restic unlock --quiet
    restic backup --tag "partial,$unfinished" -- "$@"
    restic tag --quiet --tag "$unfinished" --set "$tag"
}

# Deletes old snapshots of one tag, so that partial snapshots never displace a complete one.
prune() {
    local tag=$1
    # Nor may snapshots that have only a dump displace those with cluster.age.
    local groups=host,paths
    [[ $tag == partial ]] || groups=host

    restic forget --quiet --host "$HOSTNAME" --tag "$tag" --group-by $groups "${KEEP[@]}" --prune
}

run_backup() {
    [[ -e $RESTIC_PASSWORD_FILE ]] || fail "$RESTIC_PASSWORD_FILE is missing: run \`swarm-backup init\`"

    mkdir -p "$FOLDER"
    cd "$FOLDER"
    exec {lock}<.
    flock --nonblock "$lock" || fail "another backup is running: wait for it"

    work=$PWD/.unfinished
    rm -rf "$work"
    mkdir "$work"
    trap 'rm -rf "$work"' EXIT

    local tag=complete
    for name in "${!DUMPS[@]}"; do
        write_dump "$name" || tag=partial
    done
    write_cluster || tag=partial

    local files=()
    for name in cluster.age "${!DUMPS[@]}"; do
        [[ ! -e $name ]] || files+=("$name")
    done
    ((${#files[@]} > 0)) || fail "nothing was saved: see the errors above"

    upload $tag "${files[@]}"
    prune $tag

    [[ $tag == complete ]] || fail "the snapshot is partial: see the errors above"
    expect_next_backup || fail "the snapshot is complete, but the cluster was not told and will report it as overdue"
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
