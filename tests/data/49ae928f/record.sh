#!/usr/bin/env bash
# Records the test data of 0.7.0 with the programs of that release, on an engine and a network of its own.
# Usage, as root: record.sh "$(just released 49ae928f)"
set -euo pipefail

# shellcheck source=tests/data/recording/machines.sh
source "$(dirname "$0")/../recording/machines.sh"

# Writes a file in the first task of a service.
write_in() {
    local service=$1 path=$2 text=$3
    swarmctl task exec "$service.1" -- sh -c "echo $text >$path"
}

deploy_shop() {
    cd "$projects/shop"
    swarmctl up --resolve-image never

    write_in shop_db /journal/first 'outdated row'
    write_in shop_db /state/rows 'image row'
    write_in shop_reports /reports/index.html 'mounted report'
}

# Only the engine has the image, so the key can use it only once it is shared.
deploy_blog_with_key() {
    cd "$projects/blog"
    swarmctl cluster operator create pipeline --role deployer --output pipeline.json \
        --project blog --project 'blog-pr-*' --host blog.localhost --port 8080-8089
    swarmctl image share swarm-test blog

    on_machine swarmctl --context pipeline.json up --resolve-image never
    write_in blog_pages /posts/first 'saved post'
}

deploy_without_project() {
    swarmctl service create --wait --name queue --image swarm-test:1 --stop-signal SIGKILL \
        --mount source=queue,target=/queue
    write_in queue /queue/first 'queued job'
}

# Every backup contains the pushed images, so this one has only a short file.
push_image() {
    echo 'pushed note' >"$work/note"
    tar -C "$work" -c note | docker import - note:1
    swarmctl image push note:1
}

# The cluster and the recovery file store the path of the destination, so the test unpacks it at the same place.
set_up_backups() {
    swarmctl backup init "$projects/offsite" --time-zone Europe/Berlin \
        --passphrase-file "$data/passphrase" --recovery-file "$work/recovery.json"
    install --mode 644 "$work/recovery.json" "$data"
}

# The state keeps the finished restore, and the engine the volume that was set aside.
undo_mistake() {
    write_in blog_pages /posts/first 'mistaken post'
    swarmctl -p blog restore --yes
}

# Only the second snapshot has the right row. Without its destination, the cluster can record no later snapshot that the
# archive would lack.
save_repositories() {
    write_in shop_db /journal/first 'named row'
    swarmctl backup run

    mv "$projects/offsite" "$work"
    tar -C "$work/offsite" -czf "$data/repository.tar.gz" .
}

begin_recording "$(dirname "$0")" "${1:?name the folder with swarmd and swarmctl}"
start_cluster
deploy_shop
deploy_blog_with_key
deploy_without_project
push_image

set_up_backups
undo_mistake
leave_notice_undelivered

save_repositories
save_backup backup.age
save_files
