#!/bin/sh
# Writes the file system of the database's image to the archive $1, from Debian's PostgreSQL in the folder $2.
set -eu
archive=$1
postgres=$2
share=/usr/share/postgresql/$(basename "$postgres")
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
umask 022

mkdir "$root/bin" "$root/etc"
mkdir -m 777 "$root/data" "$root/tmp"
echo postgres:x:999:999::/tmp:/bin/sh >"$root/etc/passwd"
echo postgres:x:999: >"$root/etc/group"
install /bin/busybox /usr/bin/flock "$(dirname "$0")/database.sh" "$root/bin"
for name in cat mv rm sh sleep touch; do
    ln -s busybox "$root/bin/$name"
done

set -- "$postgres/bin/postgres" "$postgres/bin/initdb" "$postgres/bin/pg_dump" "$postgres/bin/psql" /usr/bin/sqlite3
ln -s "$@" "$root/bin"
ldd "$@" /usr/bin/flock | grep -o '/[^ ]*\.so[^ ]*' | sort -u | xargs cp --parents -L -t "$root"
cp --parents -rL -t "$root" "$@" "$postgres/lib/plpgsql.so" "$postgres/lib/dict_snowball.so" \
    "$share"/*.* "$share/timezonesets" "$share"/extension/plpgsql*

chmod 755 "$root"
tar -C "$root" -cf "$archive" .
