#!/usr/bin/env bash
# Records the test data of 0.6.0 with the programs of that release, on an engine and a network of its own.
# Usage, as root: record.sh "$(just released 152c7d99)"
set -euo pipefail

# shellcheck source=tests/data/recording/machines.sh
source "$(dirname "$0")/../recording/machines.sh"

# Writes a file in the first container of a service.
write_in() {
    local service=$1 path=$2 text=$3 container
    container=$(docker ps --quiet --filter "name=$service" | head -n 1)
    docker exec "$container" sh -c "echo $text >$path"
}

deploy_shop() {
    cd "$projects/shop"
    swarmctl up --resolve-image never

    write_in shop_db /rows/first 'named row'
    write_in shop_db /state/rows 'image row'
    write_in shop_pair /state/rows 'shared row'
    write_in shop_reports /reports/first 'mounted report'
}

deploy_without_project() {
    swarmctl stack deploy --wait --resolve-image never -c "$projects/plain/stack.yaml" plain
    write_in plain_cache /entries/first 'stack entry'

    swarmctl service create --wait --name queue --image swarm-test:1 --stop-signal SIGKILL \
        --mount source=queue,target=/queue
    write_in queue /queue/first 'queued job'
}

# The release's own script makes a nightly backup with a dump.
save_nightly_backup() {
    git -C "$data" show "$release:node/package/swarm-backup.sh" >"$work/swarm-backup"
    cp -r "$data/../empty-restic" "$work/offsite"
    cat >"$work/settings" <<END
RESTIC_REPOSITORY=$work/offsite
RESTIC_CACHE_DIR=$work/cache
RESTIC_PASSWORD_FILE=$data/passphrase
FOLDER=$work/backups
BACKUP_FLAGS=(--pause)
DUMPS[db.sql]='echo dumped row'
END

    SWARM_BACKUP_SETTINGS=$work/settings bash "$work/swarm-backup" run
    tar -C "$work/offsite" -czf "$data/repository.tar.gz" .
}

begin_recording "$(dirname "$0")" "${1:?name the folder with swarmd and swarmctl}"
start_cluster
deploy_shop
deploy_without_project

save_nightly_backup
leave_notice_undelivered
save_backup backup.age --pause
save_files
