#!/bin/sh
# Writes the file system of a small image with this machine's MariaDB to the archive $1.
set -eu
archive=$1
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
umask 022

mkdir "$root/bin" "$root/etc"
mkdir -m 777 "$root/data" "$root/tmp"
echo root:x:0:0::/tmp:/bin/sh >"$root/etc/passwd"
install /bin/busybox /usr/sbin/mariadbd /usr/bin/mariadb "$root/bin"
ln -s busybox "$root/bin/sh"
ldd /usr/sbin/mariadbd /usr/bin/mariadb | grep -o '/[^ ]*\.so[^ ]*' | sort -u | xargs cp --parents -L -t "$root"

chmod 755 "$root"
tar -C "$root" -cf "$archive" .
