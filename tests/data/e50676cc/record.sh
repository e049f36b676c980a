#!/usr/bin/env bash
# Records the test data of 0.5.0 with the programs of that release, on engines and a network of its own.
# Usage, as root: record.sh "$(just released e50676cc)"
set -euo pipefail

# shellcheck source=tests/data/recording/machines.sh
source "$(dirname "$0")/../recording/machines.sh"

deploy() {
    swarmctl up --resolve-image never "$@"
}

# The project is deployed on a second manager, whose drain turns its folder into a volume on the first.
deploy_and_relocate_wiki() {
    local token
    token=$(swarmctl cluster inspect default | sed -n 's/^ *Manager: *//p')
    start_machine 2
    start_manager 2 --join-addr 10.77.0.1:4242 --join-token "$token"

    cd "$projects/wiki"
    deploy
    swarmctl exec -T pages sh -c 'echo moved page >/pages/first'

    use_machine 1
    swarmctl node drain old-2 --move-volumes --wait
    swarmctl node demote old-2
    await swarmctl node rm --force old-2
    swarmctl down
}

deploy_move_and_remove_blog() {
    mv "$projects/blog" "$projects/draft"
    cd "$projects/draft"
    deploy
    swarmctl exec -T db sh -c 'echo left post >/posts/first'

    mv "$projects/draft" "$projects/blog"
    cd "$projects/blog"
    deploy
    swarmctl down
}

deploy_and_remove_preview() {
    swarmctl cluster operator create pipeline --role deployer --output "$projects/preview/deployer.json"

    cd "$projects/preview"
    on_machine swarmctl --context deployer.json up --resolve-image never --disposable
    swarmctl down
}

deploy_shop() {
    cd "$projects/shop"
    deploy --send-files files
    deploy

    # The second sending has changed one file beside those that the task has written.
    swarmctl exec -T files sh -c 'echo written row >/app/table; echo edited note >/app/notes'
    echo 'second code' >app/code
    deploy

    swarmctl exec -T reports sh -c 'echo mounted report >/reports/first'
    swarmctl exec -T db sh -c 'echo image row >/state/rows'
    swarmctl stop worker agent
}

# The next task of each service must get the address that it has now.
save_addresses_and_remove_cache() {
    for service in db cache; do
        echo "$service $(swarmctl exec -T "$service" busybox hostname -i)"
    done >"$data/addresses"

    swarmctl down cache
}

crash_db() {
    local container
    container=$(docker ps --quiet --filter name=shop_db)
    kill -KILL "$(docker inspect --format '{{.State.Pid}}' "$container")"

    await sh -c 'swarmctl ps db --format json | grep first_crash'
    await swarmctl exec -T db sh -c true
}

begin_recording "$(dirname "$0")" "${1:?name the folder with swarmd and swarmctl}"
start_cluster
deploy_and_relocate_wiki
deploy_move_and_remove_blog
deploy_and_remove_preview
deploy_shop
save_addresses_and_remove_cache
crash_db
swarmctl cluster update default --backup-due 1s

save_backup backup.age
save_backup plain-backup --plain-data
save_files
