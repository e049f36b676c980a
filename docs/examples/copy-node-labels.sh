#!/bin/bash
# Copies all labels of one node to another, which keeps its other labels (docs/guides/migration.md).
# DOCKER_HOST must lead to a manager.
set -euo pipefail

if (($# != 2)); then
    echo "usage: $0 FROM_NODE TO_NODE" >&2
    exit 2
fi

# Hexadecimal digits carry any character through the shell, including a line break at the end of a value.
# shellcheck disable=SC2016 # The variables belong to the Go template.
template='{{range $key, $value := .Spec.Labels}}{{printf "% x\n" (printf "%s=%s" $key $value)}}{{end}}'
labels=$(docker node inspect --format "$template" -- "$1")

flags=()
while read -r bytes; do
    [[ -n $bytes ]] || continue
    if [[ " $bytes " == *" 00 "* ]]; then
        echo "cannot copy the labels of node $1: one contains a NUL character" >&2
        exit 1
    fi
    printf -v label %b "\\x${bytes// /\\x}"
    flags+=("--label-add=$label")
done <<<"$labels"

# Docker's command line ends a key at its first `=`.
# shellcheck disable=SC2016
template='{{range $key, $_ := .Spec.Labels}}{{if gt (len (split $key "=")) 1}}{{printf "%q " $key}}{{end}}{{end}}'
keys=$(docker node inspect --format "$template" -- "$1")
if [[ -n $keys ]]; then
    echo "cannot copy the labels of node $1: these keys contain '=': $keys" >&2
    exit 1
fi

# The update fails if the node changes at the same moment, for example when it reports to a new leader.
attempts=1
until docker node update "${flags[@]}" -- "$2" >/dev/null; do
    ((attempts++ < 5)) || exit 1
    sleep 1
done
echo "labels copied from node $1 to node $2: ${#flags[@]}"
