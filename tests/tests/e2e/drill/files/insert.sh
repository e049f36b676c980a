#!/bin/sh
# The CGI program of the web service. It inserts the row in the query string, and answers with all rows, as in
# `rows=1,2,3;`. The file /data/rows lets the drill read the rows of a copy that has no server.
# Each row begins a new line there, because a full disk can cut off the row before it.
query="begin; insert into entries values ($QUERY_STRING); commit;
copy (select $QUERY_STRING) to program '(echo; cat) >>/data/rows';
select 'rows=' || string_agg(id::text, ',') || ';' from entries"

# The messages Startup, Query and Terminate of PostgreSQL's protocol, each with its length. With psql, every
# deployment and backup would carry an image of ten times the size.
messages() {
    printf '\000\000\000\027\000\003\000\000user\000postgres\000\000'
    printf 'Q\000\000\001\005%-256s\000' "$query"
    printf 'X\000\000\000\004'
}

printf 'Content-Type: text/plain\r\n\r\n'
messages | busybox nc -w 5 database 5432 | busybox strings
