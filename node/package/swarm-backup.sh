#!/usr/bin/env bash
# Stores a backup of the cluster with restic 0.14 or later. See docs/guides/backups.md.
#
# restic cannot tell whether its input is whole, so each file is uploaded as an `unfinished` snapshot, and gets the tag
# `complete` or `partial` afterwards. `restic tag`, `forget` and `snapshots` can fail and still exit with 0. So each
# change is checked in a listing, and nothing is deleted because something is absent from a listing.
set -euo pipefail
umask 077

settings=${SWARM_BACKUP_SETTINGS:-/etc/default/swarm-backup}

# The exit code of `swarmctl cluster backup` for a backup that can be restored, but lacks some data.
partial_status=3

# The status of `pass_content` for an empty input.
empty_status=4

# The exit code of restic 0.17.1 and later for a wrong passphrase.
wrong_passphrase_status=12

# How often a file is uploaded at most. Each upload of the cluster pauses or stops its services.
uploads_max=2

usage() {
    cat <<END
Usage: swarm-backup COMMAND

  init REPOSITORY   Set up nightly backups in a repository of restic, and make the first one
  init              Only create the passphrase and the repository of the settings, unless they exist
  run               Make a backup, and delete old ones
  fetch FILE [ID]   Download cluster.backup or a dump, by default from the last complete backup
  restic ARGS       Run restic on the repository

The settings are in $settings.
END
}

warn() {
    echo "Warning: $*" >&2
}

report() {
    echo "Error: $*" >&2
}

fail() {
    report "$@"
    exit 1
}

# Runs the settings. An editor on Windows may have added carriage returns and a byte order mark.
source_settings() {
    if LC_ALL=C grep --quiet $'\r$\|^\xef\xbb\xbf' "$settings"; then
        eval "$(LC_ALL=C sed $'s/\r$//; 1s/^\xef\xbb\xbf//' "$settings")"
    else
        # shellcheck source=/dev/null
        source "$settings"
    fi
}

# The argument is the repository to use if the settings name none.
read_settings() {
    FOLDER=/var/backups/swarm
    BACKUP_FLAGS=(--stop)
    KEEP=(--keep-within 2d --keep-daily 7 --keep-weekly 4)
    DUMP_TIMEOUT=1h
    OVERDUE_AFTER=26h
    READ_BACK=true
    RETRY_AFTER=(5s 30s 2m)
    declare -gA DUMPS=()
    export RESTIC_PASSWORD_FILE=/etc/swarmd/passphrase
    # Only the settings may name the repository and its passphrase, because the timer has no other source.
    unset RESTIC_REPOSITORY RESTIC_REPOSITORY_FILE RESTIC_PASSWORD_COMMAND

    [[ -r $settings ]] || fail "cannot read $settings: check that it exists, and run this as root"
    set -o allexport
    source_settings
    set +o allexport

    # An empty list is how the settings ask for a backup that pauses and stops nothing.
    [[ -n ${BACKUP_FLAGS[*]:-} ]] || BACKUP_FLAGS=(--live)

    # A default context of root may name another cluster.
    export SWARM_IGNORE_DEFAULT_CONTEXT=true
    settings_variables=$(export -p)

    saved_repository=${RESTIC_REPOSITORY:-}
    export RESTIC_REPOSITORY=${saved_repository:-${1:-}}
    [[ -n $RESTIC_REPOSITORY ]] || fail "set RESTIC_REPOSITORY in $settings, or run \`swarm-backup init REPOSITORY\`"
    [[ $READ_BACK =~ ^(true|false)$ ]] || fail "set READ_BACK to true or false in $settings"
    for pause in "${RETRY_AFTER[@]}"; do
        [[ $pause =~ ^[0-9]+[smh]?$ ]] || fail "set RETRY_AFTER to pauses such as (5s 2m) in $settings"
    done
    for name in "${!DUMPS[@]}"; do
        [[ $name =~ ^[[:alnum:]][[:alnum:]._-]*$ && $name != cluster.backup ]] ||
            fail "choose another file name for DUMPS[$name], with only letters, digits and ._-"
    done
    command -v restic >/dev/null || fail "restic is missing: install it"
}

expect_next_backup() {
    swarmctl cluster update default --backup-due "$OVERDUE_AFTER" >/dev/null
}

# Only a new repository gets --pause, so that an upgrade changes no backup that works.
choose_pause() {
    ! grep --quiet '^[^#]*BACKUP_FLAGS' "$settings" || return 0

    printf '\n%s\n' 'BACKUP_FLAGS=(--pause)' >>"$settings" ||
        warn "cannot write to $settings, so each backup stops the services: add BACKUP_FLAGS=(--pause)"
}

has_repository() {
    restic cat config --no-lock &>/dev/null
}

uses_ssh() {
    [[ $RESTIC_REPOSITORY == sftp:* ]]
}

initialize() {
    if has_repository; then
        echo "The repository exists already."
        echo "If this cluster has no complete backup yet, it cannot report an overdue one: run \`swarm-backup run\`."
    else
        create_repository
    fi
}

create_repository() {
    # A new passphrase gets its name only with its repository, so that it is not taken for that of an existing one.
    local passphrase=$RESTIC_PASSWORD_FILE
    if [[ ! -e $passphrase ]]; then
        passphrase=$passphrase.new
        mkdir -p "$(dirname "$passphrase")"
        [[ -s $passphrase ]] || head -c 32 /dev/urandom | base64 >"$passphrase"
    fi

    local remedy="if it exists, put its passphrase in $RESTIC_PASSWORD_FILE"
    if uses_ssh; then
        remedy="root on this server must be able to log in to its host without a password or a question, which \
\`ssh-keygen\` and \`ssh-copy-id\` set up; $remedy"
    fi

    restic init --password-file "$passphrase" || fail "cannot create the repository: $remedy"
    [[ -e $RESTIC_PASSWORD_FILE ]] || mv "$passphrase" "$RESTIC_PASSWORD_FILE"

    echo "Keep a copy of $RESTIC_PASSWORD_FILE outside the cluster. Nothing can be restored without it."
    choose_pause
    expect_next_backup
}

# After a total loss, a backup of the new and empty cluster would become the one that `fetch` takes. A cluster that has
# created the repository, made a backup or been restored from one expects its next backup.
refuse_foreign_backups() {
    local snapshots cluster
    snapshots=$(list_snapshots)
    cluster=$(swarmctl cluster inspect default --format json)

    [[ -z $snapshots || $cluster == *swarmctl.backup-due* ]] ||
        fail "the repository has backups of another cluster: restore from them, or run \`swarm-backup run\` to add to" \
            "them, and then repeat this command"
}

# Creates a repository, names it in the settings, enables the timer and makes the first backup. It can be repeated.
set_up() {
    local repository=$1

    [[ $repository == /* || $repository == *:* ]] || fail "name a repository such as sftp:backup.example.com:swarm or s3:https://ENDPOINT/BUCKET"
    [[ -e $settings ]] || touch "$settings"
    read_settings "$repository"
    [[ $RESTIC_REPOSITORY == "$repository" ]] || fail "$settings names another repository: remove that line first"
    [[ ! $(restic version) =~ ^restic\ 0\.([0-9]|1[0-3])\. ]] || fail "this restic is too old: install 0.14 or later"
    swarmctl node ls --quiet >/dev/null || fail "run this on a manager of a working cluster"
    [[ $repository != /* ]] || warn "$repository is lost with this server, unless it is mounted from elsewhere"

    has_repository || create_repository
    [[ -n $saved_repository ]] || printf '\nRESTIC_REPOSITORY=%q\n' "$repository" >>"$settings"
    refuse_foreign_backups

    systemctl enable --quiet --now swarm-backup.timer || fail "cannot enable swarm-backup.timer: see the error above"
    read_settings
    run_backup

    local credentials="the credentials for the repository"
    if uses_ssh; then
        credentials="root's SSH key in ~root/.ssh"
    fi

    echo "swarm-backup.timer repeats the backup every night."
    echo "Keep copies of $RESTIC_PASSWORD_FILE, $settings and $credentials outside the cluster."
}

# Runs a command until it succeeds, with the pauses of RETRY_AFTER.
retry() {
    local pause status

    for pause in "${RETRY_AFTER[@]}"; do
        "$@" && return
        status=$?
        ((status != wrong_passphrase_status)) || return $status

        echo "Trying again in $pause." >&2
        sleep "$pause"
    done
    "$@"
}

# Removes the locks of processes that have ended, and succeeds if a backup can take a lock of its own.
open_repository() {
    restic unlock --quiet && restic cat config >/dev/null
}

# Sets `host` to the name that new snapshots get, and `host_filter` to the flags that limit `fetch`. Without RESTIC_HOST
# there are none, because a new server needs the snapshots of the lost one. Before 0.17, restic ignores that variable.
choose_host() {
    if [[ -n ${RESTIC_HOST:-} && $(restic backup --help) == *RESTIC_HOST* ]]; then
        host=$RESTIC_HOST
        host_filter=(--host "$host")
    else
        host=$(uname --nodename)
        host_filter=()
    fi

    # restic takes this variable for a filter, and complains about a filter beside an ID.
    unset RESTIC_HOST
}

# Prints each snapshot that matches the arguments as one line of JSON.
list_snapshots() {
    restic snapshots --json --no-lock "$@" | sed 's/{"time":/\n&/g' | sed --quiet '/^{"time":/p'
}

# Prints the latest snapshot of a file among those that `fetch` can see and that match the other arguments.
latest_snapshot() {
    list_snapshots "${host_filter[@]}" --path "/$1" "${@:2}" latest
}

# Prints the ID in the JSON of a snapshot, and fails if there is none.
id_of() {
    [[ $1 =~ \"id\":\"([0-9a-f]+)\" ]] && echo "${BASH_REMATCH[1]}"
}

# Copies its input, and fails if that is empty.
pass_content() {
    local first_byte
    first_byte=$(dd bs=1 count=1 status=none | base64)
    [[ -n $first_byte ]] || return $empty_status

    base64 --decode <<<"$first_byte" && cat
}

# Pipes the output of a command into a snapshot with one file. Sets `upload_tag` to a tag that only this snapshot has,
# and `outcome` to one of these:
#   whole     the command has succeeded
#   partial   the command has exited with `partial_status`
#   broken    the command has failed, or printed nothing
#   unknown   restic has failed
upload_once() {
    local name=$1
    shift
    upload_count=$((upload_count + 1))
    upload_tag=$run_id-$upload_count

    # A process that outlives this run must not keep the lock.
    local statuses=(0 0 0)
    "$@" </dev/null {lock}<&- | pass_content {lock}<&- |
        restic backup --host "$host" --stdin --stdin-filename "$name" --tag "unfinished,$upload_tag" ||
        statuses=("${PIPESTATUS[@]}")

    case "${statuses[*]}" in
    "0 0 0") outcome=whole ;;
    "$partial_status 0 0") outcome=partial ;;
    *" 0" | *" $empty_status "*) outcome=broken ;;
    *) outcome=unknown ;;
    esac
}

print_dump() {
    # This script may have reused the name of a variable in the settings. Read-only ones fail here, but are unchanged.
    eval "$settings_variables" 2>/dev/null || true

    # Only `swarmctl cluster backup` has an exit code for partial output.
    timeout --kill-after 1m "$DUMP_TIMEOUT" bash -e -o pipefail -c "${DUMPS[$1]}" || return 1
}

print_cluster() {
    swarmctl cluster backup --volumes --plain-data --require-complete "${BACKUP_FLAGS[@]}" \
        --passphrase-file "$RESTIC_PASSWORD_FILE" -
}

# Enters the snapshot of the last upload in `saved` or `broken`.
record_upload() {
    local name=$1

    case $outcome in
    whole | partial)
        saved[$name]=$upload_tag
        note_untagged "$upload_tag" "$name" partial
        ;;
    broken)
        broken[$upload_tag]=$name
        warn "an upload of $name is lost: its command failed or printed nothing, or a dump took over $DUMP_TIMEOUT"
        ;;
    unknown) warn "an upload of $name is lost: restic failed" ;;
    esac
}

# Whether another upload of a file may do better than the last one. While the repository stalls, restic stops reading, so
# the command can give up or leave out a volume although restic succeeds.
is_worth_repeating() {
    local name=$1

    case $outcome in
    whole) return 1 ;;
    broken | unknown) return 0 ;;
    # A lasting cause, such as a node that is down, must not stop the services twice every night.
    partial) [[ $(latest_snapshot "$name" --tag complete --tag partial) == *'"tags":["complete"]'* ]] ;;
    esac
}

# Uploads a file, again if that may help and the repository answers. Anything but a whole file makes the backup partial.
save() {
    local name=$1
    local attempt

    for ((attempt = 1; ; attempt++)); do
        upload_once "$@"
        record_upload "$name"
        ((attempt < uploads_max)) || break
        is_worth_repeating "$name" || break

        echo "Uploading $name again." >&2
        sleep "${RETRY_AFTER[0]:-0}"
        retry open_repository || break
    done

    [[ -v saved[$name] ]] || report "$name is not saved"
    [[ $outcome == whole ]] || backup_tag=partial
}

# Notes that the snapshot with an upload tag can be restored, and which tag it deserves. If this run cannot give it that
# tag, the note keeps later runs from deleting the snapshot, and lets them tag it.
note_untagged() {
    local upload_tag=$1 name=$2 tag=$3

    # A full disk on this machine must neither prevent a backup nor leave an empty note.
    { mkdir -p "$notes" && echo "$name $tag" >"$notes/new" && mv "$notes/new" "$notes/$upload_tag"; } ||
        warn "cannot write to $notes, so a later run cannot finish this backup"
}

# Sets `id` to the ID of the unfinished snapshot with an upload tag.
find_upload() {
    id=$(id_of "$(list_snapshots --tag "unfinished,$1")")
}

# Downloads a file like a new server, without the cache. restic checks the hash of each part.
read_back() {
    local id=$1 name=$2

    [[ $READ_BACK == false ]] || restic dump --quiet --no-cache --no-lock "$id" "/$name" >/dev/null
}

# Whether the command in the other arguments lists the tagged copy of the snapshot with an ID.
lists_copy() {
    [[ $("${@:2}") == *"\"original\":\"$1\""* ]]
}

# restic changes tags by writing a copy of the snapshot. In an append-only repository, the original stays beside it.
set_tag() {
    local id=$1 tag=$2

    lists_copy "$id" list_snapshots --tag "$tag" && return
    restic unlock --quiet && restic tag --quiet --set "$tag" "$id"
    lists_copy "$id" list_snapshots --tag "$tag"
}

# Reads back and tags the snapshot of a file in `saved`, and checks that `fetch` would choose it. Enters the ID of its
# original in `finished`.
finish() {
    local name=$1
    local upload_tag=${saved[$name]}
    local id

    if ! retry find_upload "$upload_tag"; then
        report "the repository does not list $name, which was uploaded with the tag $upload_tag"
    elif ! retry read_back "$id" "$name"; then
        report "$name cannot be read from snapshot ${id:0:8}: run \`swarm-backup restic check\`"
    elif ! retry set_tag "$id" "$backup_tag"; then
        report "snapshot ${id:0:8} cannot be tagged: \`swarm-backup fetch $name ${id:0:8}\` downloads it," \
            "and the next run tags it"
    elif ! retry lists_copy "$id" latest_snapshot "$name" --tag "$backup_tag"; then
        report "restic does not find the new $name as the latest one: check the clock, and look for" \
            "later dates of any host and for errors in \`swarm-backup restic snapshots\`"
    else
        finished+=("$id")
        rm -f "$notes/$upload_tag"
        return 0
    fi
    return 1
}

# Calls a function with the ID and the upload tag of each unfinished snapshot, and fails if any call does.
for_each_unfinished() {
    local action=$1
    local listing snapshots snapshot id upload_tag
    local status=0

    listing=$(list_snapshots --host "$host" --tag unfinished) || return 1
    mapfile -t snapshots <<<"$listing"

    for snapshot in "${snapshots[@]}"; do
        [[ $snapshot =~ \"(run-[0-9-]+)\" ]] || continue
        upload_tag=${BASH_REMATCH[1]}
        id=$(id_of "$snapshot") || continue

        "$action" "$id" "$upload_tag" || status=1
    done
    return $status
}

# Reads back and tags an unfinished snapshot, if it has a note.
finish_noted() {
    local id=$1 note=$notes/$2
    local name tag
    [[ -e $note ]] || return 0

    read -r name tag <"$note" && read_back "$id" "$name" && set_tag "$id" "$tag" && rm "$note"
}

# Tags an unfinished snapshot that has a note, or enters its ID in `useless` if it can be deleted.
review_unfinished() {
    local id=$1 upload_tag=$2

    if [[ -e $notes/$upload_tag ]]; then
        finish_noted "$id" "$upload_tag" && return
        report "snapshot ${id:0:8} stays unfinished, and each run tries it again: to give it up, delete its note" \
            "$notes/$upload_tag"
        return 1
    elif [[ -v broken[$upload_tag] || $backup_tag == complete ]]; then
        # A snapshot of a killed run may be whole, so only a complete backup makes it useless.
        useless+=("$id")
    fi
}

delete_useless() {
    ((${#useless[@]} > 0)) || return 0
    restic forget --quiet "${useless[@]}" || return 1

    local remaining id
    remaining=$(list_snapshots --host "$host" --tag unfinished) || return 1
    for id in "${useless[@]}"; do
        [[ $remaining != *"\"id\":\"$id\""* ]] || return 1
    done
}

# Applies KEEP. Each tag is counted by itself, so partial snapshots never displace a complete one.
forget_expired() {
    restic forget --quiet --host "$host" --tag complete --tag partial --group-by paths,tags "${KEEP[@]}" "$@"
}

# Prints the snapshots that KEEP would delete, as JSON.
list_expired() {
    forget_expired --dry-run --no-lock --json |
        sed --regexp-extended 's/"(remove|reasons)":/\n&/g' | sed --quiet '/^"remove":\[{/p'
}

delete_expired() {
    local expired id
    expired=$(list_expired) || return 1
    [[ -n $expired ]] || return 0

    for id in "${finished[@]}"; do
        [[ $expired != *"$id"* ]] || fail "KEEP would delete the backup that was just made: correct it in $settings"
    done

    forget_expired && expired=$(list_expired) && [[ -z $expired ]]
}

# Frees the space of deleted snapshots. `forget --prune` of restic 0.17 and 0.18 would also delete the data of a snapshot
# that it has failed to delete.
prune() {
    local word flag flags=()

    # KEEP may have the flags that `forget` passes on to `prune`, with their values.
    for word in "${KEEP[@]}"; do
        [[ $word != -* ]] || flag=$word
        [[ ! ${flag:-} =~ ^--(max|repack)- ]] || flags+=("$word")
    done

    restic prune --quiet "${flags[@]}"
}

# Deletes nothing without KEEP, which is the setting for an append-only repository.
clean_up() {
    local useless=()
    local status=0
    for_each_unfinished review_unfinished || status=1

    if ((${#KEEP[@]} > 0)) && ! { delete_useless && delete_expired && prune; }; then
        report "cannot delete old snapshots: if the repository is append-only, set KEEP=() in $settings"
        status=1
    fi
    return $status
}

# Takes the lock, and sets the variables that the steps of a run share.
begin_run() {
    [[ -e $RESTIC_PASSWORD_FILE ]] || fail "$RESTIC_PASSWORD_FILE is missing: run \`swarm-backup init\`"
    exec {lock}<"$RESTIC_PASSWORD_FILE"
    flock --nonblock "$lock" || fail "another backup is running: wait for it"

    # restic handles Ctrl-C itself, so bash would go on and try again.
    trap 'exit 130' INT

    choose_host
    run_id=run-$EPOCHSECONDS-$$
    notes=$FOLDER/.untagged
    upload_count=0
    backup_tag=complete
    # The upload tags by the names of their files, the reverse for broken files, and the IDs of originals.
    declare -gA saved=() broken=()
    finished=()
}

run_backup() {
    local name
    begin_run

    # This finds an unreachable repository before any service stops.
    retry open_repository || fail "cannot use the repository: see the errors above"

    # This run may fail before `clean_up`, which tries these snapshots again and reports those that remain.
    for_each_unfinished finish_noted || true

    for name in "${!DUMPS[@]}"; do
        save "$name" print_dump "$name"
    done
    save cluster.backup print_cluster

    for name in "${!saved[@]}"; do
        note_untagged "${saved[$name]}" "$name" "$backup_tag"
    done
    for name in "${!saved[@]}"; do
        finish "$name" || continue
    done
    ((${#finished[@]} == ${#saved[@]})) || fail "the backup is unfinished, so nothing was deleted: see the errors above"

    if [[ $backup_tag == complete ]]; then
        expect_next_backup || fail "the backup is complete, but the cluster was not told and will report it as overdue"
        clean_up || fail "the backup is complete, but the repository was not cleaned up: see the errors above"

        # Tagging has replaced the IDs that restic has printed.
        echo "The backup is complete. \`swarm-backup restic snapshots\` lists the final IDs of its snapshots."
        return
    fi

    clean_up || report "the repository was not cleaned up"
    ((${#saved[@]} > 0)) || fail "nothing was saved: see the errors above"
    fail "the backup is partial: see the errors above"
}

# Downloads one file into FOLDER, where only root can read it. It takes no lock, so it also works in a full or read-only
# repository, and while a lost server still has its lock.
fetch() {
    local name=$1 id=${2:-}
    local failure="cannot download $name: \`swarm-backup restic snapshots\` lists the files and their IDs"

    choose_host

    # `restic dump` of 0.15.0 and 0.15.1 takes --path for --host, so it gets an ID.
    if [[ -z $id ]]; then
        id=$(id_of "$(latest_snapshot "$name" --tag complete)") || fail "$failure"
    fi

    mkdir -p "$FOLDER"
    unfinished=$FOLDER/.unfinished-$$
    trap 'rm -f "$unfinished"' EXIT

    restic dump --quiet --no-lock "$id" "/$name" >"$unfinished" || fail "$failure"
    mv "$unfinished" "$FOLDER/$name"

    if [[ $(list_snapshots "$id") =~ \"time\":\"([0-9-]+)T([0-9:]+)[.0-9]*([^\"]*) ]]; then
        echo "This backup is from ${BASH_REMATCH[1]}T${BASH_REMATCH[2]}${BASH_REMATCH[3]}." >&2
    fi
    echo "$FOLDER/$name"
}

case "$*" in
init)
    read_settings
    initialize
    ;;
"init "*)
    (($# == 2)) || fail "name one repository"
    set_up "$2"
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
