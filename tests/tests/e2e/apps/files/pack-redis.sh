#!/bin/sh
# Writes the file system of a small image with this machine's Redis to the archive $1.
set -eu
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT

mkdir "$root/bin"
install /bin/busybox /usr/bin/redis-cli "$root/bin"
# This is the server under another name. Unlike redis-server, its package starts no service.
install /usr/bin/redis-check-rdb "$root/bin/redis-server"
for name in cat grep head sh timeout xargs; do
    ln -s busybox "$root/bin/$name"
done
ldd /usr/bin/redis-check-rdb /usr/bin/redis-cli | grep -o '/[^ ]*\.so[^ ]*' | sort -u | xargs cp --parents -L -t "$root"

tar -C "$root" -cf "$1.new" .
mv "$1.new" "$1"
