#!/bin/sh
# Writes the file system of the image with all applications to the archive $1, from the packages of Debian 13.
set -eu

packages="
    patroni python3-etcd postgresql etcd-server etcd-client
    redis-server rabbitmq-server
    wordpress wordpress-theme-twentytwentythree apache2 libapache2-mod-php mariadb-server
    curl"
mmdebstrap --variant=apt --format=tar --include="$packages" trixie "$1.new"
mv "$1.new" "$1"
