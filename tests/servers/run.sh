#!/usr/bin/env bash
# Installs a package on an emulated server, and takes it through what namespaces cannot show.
# Usage: run.sh PACKAGE FOLDER. The first run builds the machine in FOLDER; see machine.sh for what that needs.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
package=${1:?name the Debian package}
folder=${2:?name a folder for the machine}
export MACHINE=$folder/copy

machine() { "$here/machine.sh" "$@"; }
step() {
    echo "== $1 (after $SECONDS s)"
    machine run ./steps.sh "$1"
}

[[ -e $folder/clean/disk ]] || machine build "$folder/clean"
machine cut
mkdir -p "$MACHINE"
cp --sparse=always "$folder"/clean/* "$MACHINE"
trap 'machine cut; machine down' EXIT
machine up
machine copy "$here/steps.sh" .
machine copy "$package" swarmd.deb
step install_package
step restart_daemon
machine down
machine up
step after_shutdown
step restart_engine
machine cut
machine up
step after_boot
step with_ufw
step with_firewalld
step encrypt
step encrypt_all
echo "passed after $SECONDS s"
