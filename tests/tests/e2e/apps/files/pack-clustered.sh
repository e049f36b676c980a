#!/bin/sh
# Writes the file system of an image with MariaDB Galera, NATS and MongoDB to the archive $1. The first two are from
# Debian 13, and MongoDB is from conda-forge.
set -eu
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT

micromamba create -q -y -p "$root/mongo" -c conda-forge mongodb=8.0 >/dev/null
rm "$root/mongo/bin/mongos"

packages="mariadb-server galera-4 rsync iproute2 nats-server wget python3-pymongo"
# shellcheck disable=SC2016 # mmdebstrap passes the root of the image to each hook.
mmdebstrap --variant=apt --format=tar --include="$packages" \
    --customize-hook="cp -a $root/mongo \"\$1/opt/mongo\"" \
    --customize-hook='ln -s /opt/mongo/bin/mongod "$1/usr/local/bin/mongod"' \
    --customize-hook='chroot "$1" useradd --system --uid 1999 --user-group mongodb' \
    --customize-hook='mkdir -p "$1/data/db" "$1/data/configdb"' \
    --customize-hook='find "$1/var/lib/mysql" -mindepth 1 -delete' \
    trixie "$1.new"
mv "$1.new" "$1"
