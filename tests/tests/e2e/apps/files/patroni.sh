#!/bin/sh
# `write N` stores a number, and succeeds if that is acknowledged. `read` lists all numbers.
set -eu

sql() {
    PGPASSWORD='test' psql -At -c "$1" "host=pg1,pg2,pg3 user=postgres target_session_attrs=read-write connect_timeout=2"
}

case $1 in
write) sql "create table if not exists numbers (n int); insert into numbers values ($2)" ;;
read) sql "select n from numbers" ;;
esac
