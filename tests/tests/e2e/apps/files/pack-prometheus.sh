#!/bin/sh
# Writes a file system with this machine's Prometheus and Alertmanager to the archive $1, laid out like their official images.
set -eu
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT

install -d "$root" "$root/bin"
install -d -o 65534 -g 65534 "$root/prometheus" "$root/alertmanager"
install /usr/bin/prometheus /usr/bin/promtool /usr/bin/amtool "$root/bin"
install /usr/bin/prometheus-alertmanager "$root/bin/alertmanager"
cp --parents -t "$root" /usr/share/prometheus/alertmanager/*.tmpl
ldd "$root"/bin/* | grep -o '/[^ ]*\.so[^ ]*' | sort -u | xargs cp --parents -L -t "$root"

tar -C "$root" -cf "$1.new" .
mv "$1.new" "$1"
