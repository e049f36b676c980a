#!/usr/bin/env bash
# Records the test data of 0.4.0 with the programs of that release, on an engine and a network of its own.
# Usage, as root: record.sh "$(just released 8d703e65)"
set -euo pipefail

# shellcheck source=tests/data/recording/machines.sh
source "$(dirname "$0")/../recording/machines.sh"

deploy_and_remove_blog() {
    cd "$projects/blog"
    swarmctl up --resolve-image never
    swarmctl exec -T db sh -c 'echo left post >/posts/first'
    swarmctl down
}

deploy_shop() {
    cd "$projects/shop"
    swarmctl up --resolve-image never --send-files files
    swarmctl up --resolve-image never

    swarmctl exec -T files sh -c 'echo changed upload >/uploads/first.txt; echo new upload >/uploads/second.txt'
    swarmctl exec -T reports sh -c 'echo mounted report >/reports/first'
    swarmctl exec -T db sh -c 'echo image row >/state/rows'
    swarmctl stop worker
}

begin_recording "$(dirname "$0")" "${1:?name the folder with swarmd and swarmctl}"
start_cluster
deploy_and_remove_blog
deploy_shop
save_backup backup.age
save_files
