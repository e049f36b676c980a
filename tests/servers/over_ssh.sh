#!/usr/bin/env bash
# Takes a blank emulated server to production with the four commands of README.md, and then through a power cut
# and an upgrade. Unlike the servers of the end-to-end test, it has systemd and apt.
# Usage: over_ssh.sh PACKAGE FOLDER [FILE]. The Debian PACKAGE provides swarmctl. With a FILE, that is installed with
# --package, and otherwise the swarmd beside swarmctl. FOLDER is as for run.sh.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
package=$(realpath "${1:?name the Debian package}")
folder=$(realpath -m "${2:?name a folder for the machine}")
package_flags=(${3:+--package "$(realpath "$3")"})
export MACHINE=$folder/copy

laptop=$(mktemp -d)
export XDG_CONFIG_HOME=$laptop/config
readonly SERVER=root@192.0.2.2

machine() { "$here/machine.sh" "$@"; }
swarmctl() { (cd "$laptop/shop" && machine beside "$laptop/usr/bin/swarmctl" "$@"); }
step() {
    echo "== $1 (after $SECONDS s)"
    "$1"
}

eventually() {
    local end=$((SECONDS + 400))
    until "$@" >"$laptop/last" 2>&1; do
        ((SECONDS < end)) || { echo "timeout: $*"; cat "$laptop/last"; return 1; }
        sleep 3
    done
}

prints() {
    local output
    output=$("${@:2}")
    [[ $output == *"$1"* ]] || { echo "no $1 in: $output"; return 1; }
}

site() {
    swarmctl http ca >"$laptop/root.pem"
    machine beside curl -sS -m 20 --noproxy '*' --cacert "$laptop/root.pem" --resolve shop.test:443:192.0.2.2 https://shop.test/
}

# The machine reaches no mirror, and its cache lacks the recommended packages.
make_blank() {
    machine run "echo 'APT::Install-Recommends false;' >/etc/apt/apt.conf.d/only-cached"
    machine run 'apt-get -qq -y purge docker.io docker-cli nftables >/dev/null && ! command -v dockerd nft restic rclone'
}

add_server() {
    swarmctl node add --use --encrypt-networks "${package_flags[@]}" $SERVER
    machine run 'systemctl is-enabled swarmd && systemctl is-active swarmd docker && command -v docker && command -v nft restic rclone'

    prints '"encrypt_networks": true' swarmctl cluster inspect default --format json
}

set_up_notifications() {
    mkdir -p "$laptop/chat/cgi-bin"
    # shellcheck disable=SC2016 # the script expands it
    printf '#!/bin/sh\nhead -c "$CONTENT_LENGTH" >>%s/messages\nprintf "\\r\\n"\n' "$laptop" >"$laptop/chat/cgi-bin/hook"
    chmod +x "$laptop/chat/cgi-bin/hook"
    "$here/machine.sh" beside busybox httpd -f -p 192.0.2.1:8099 -h "$laptop/chat" &
    chat=$!

    eventually swarmctl cluster update --notify http://192.0.2.1:8099/cgi-bin/hook
    grep -q 'This is a test' "$laptop/messages"
}

deploy() {
    machine run 'tar -C /bin -c busybox | docker import - page'
    echo first-page >"$laptop/shop/site/index.html"
    cat >"$laptop/shop/compose.yaml" <<'END'
services:
  web:
    image: page
    command: /busybox httpd -f -h /site
    restart: always
    stop_signal: SIGKILL
    volumes: [./site:/site, data:/data]
    x-swarm: {http: "host=shop.test,target=80,tls=local"}
volumes:
  data:
END
    swarmctl up --resolve-image never
    eventually prints first-page site
}

set_up_backups() {
    swarmctl backup init /srv/offsite --recovery-file "$laptop/recovery.json"
    prints "project shop" swarmctl backup ls --all
}

cut_power() {
    machine run sync
    machine cut
    machine up
    eventually prints first-page site
    eventually swarmctl backup run
}

report_stopped_engine() {
    machine run systemctl stop docker.socket docker
    eventually grep 'Problem: node .machine.: engine stopped' "$laptop/messages"

    machine run systemctl start docker
    eventually grep 'Resolved: node .machine. (was: engine stopped)' "$laptop/messages"
    eventually prints first-page site
}

# The mark is what an upgrade leaves if it is interrupted before the restart.
finish_upgrade() {
    local containers daemon
    containers=$(machine run docker ps -q)
    daemon=$(machine run systemctl show -p MainPID swarmd)

    machine run touch /run/swarmd-needs-restart
    swarmctl node upgrade "${package_flags[@]}"

    [[ $(machine run systemctl show -p MainPID swarmd) != "$daemon" ]]
    [[ $(machine run docker ps -q) == "$containers" ]]
    prints first-page site
}

# A power cut during the installation leaves the package in this state, and no mark.
finish_half_configured_package() {
    machine run "sed -i '/^Package: swarmd$/,/^$/s/ok installed/ok half-configured/' /var/lib/dpkg/status"
    prints 'ok half-configured' machine run dpkg --status swarmd

    swarmctl node upgrade "${package_flags[@]}"

    prints 'ok installed' machine run dpkg --status swarmd
    prints first-page site
}

clean_up() {
    [[ ! -v chat ]] || kill "$chat"
    machine cut
    machine down
    rm -r "$laptop"
}

[[ -e $folder/clean/disk ]] || machine build "$folder/clean"
machine cut
mkdir -p "$MACHINE" "$laptop/shop/site"
cp --sparse=always "$folder"/clean/* "$MACHINE"
dpkg-deb --extract "$package" "$laptop"
trap clean_up EXIT

machine up
for name in make_blank add_server set_up_notifications deploy set_up_backups cut_power report_stopped_engine finish_upgrade; do
    step $name
done
if ((${#package_flags[@]} > 0)); then
    step finish_half_configured_package
fi
echo "passed after $SECONDS s"
