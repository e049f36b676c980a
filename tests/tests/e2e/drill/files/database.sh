#!/bin/sh
# Starts PostgreSQL. Like the official image, it creates a database if its volume has none.
set -eu
cd /data

# The server inherits the lock, so even the shortest overlap of two servers leaves a trace.
exec 9>>lock
flock --nonblock 9 || touch overlap

if [ ! -d postgres ]; then
    rm -rf new
    initdb --no-sync --no-locale --auth=trust --wal-segsize=1 new
    echo 'host all all all trust' >>new/pg_hba.conf
    # The ballast makes a dump larger than the buffer of a pipe.
    postgres --single -F -D new postgres <<SQL
create table entries (id bigint)
create table ballast as select md5(n::text) from generate_series(1, 20000) n
update pg_database set datistemplate = false
drop database template0
drop database template1
SQL
    mv new postgres
fi

# No step cuts the power, so the server need not sync its files.
exec postgres -D postgres -h 0.0.0.0 -k '' -c fsync=off -c autovacuum=off -c jit=off -c shared_buffers=4MB
