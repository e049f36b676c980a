#!/bin/sh
# Stands in for systemd on a test server. It records each call, and stops and starts swarmd as its unit says. It also knows
# the units of the nightly backup of release 0.6, whose timer never fires. A test without a server sets SYSTEMCTL_ROOT.
set -eu
root=${SYSTEMCTL_ROOT:-}
units=$root/etc/systemd/system
echo "$*" >>"$root/var/lib/systemctl.log"

case "$*" in
"enable "*swarm-backup.timer) exec touch "$units/swarm-backup.enabled" ;;
"disable "*swarm-backup.timer) exec rm -f "$units/swarm-backup.enabled" ;;
"is-enabled swarm-backup.timer") [ -e "$units/swarm-backup.enabled" ] && exec echo enabled || exit 1 ;;
"is-active swarm-backup.service") [ -e "$units/swarm-backup.running" ] && exec echo activating || exit 3 ;;
"cat swarm-backup."*) exec cat "$units/$2" "$units/$2.d"/*.conf ;;
"start swarm-backup.service") exec sh -c "$(sed -n 's/^ExecStart=//p' "$units/$2")" ;;
"start swarmd" | "stop swarmd" | "restart swarmd") ;;
*) exit 0 ;;
esac

flock --nonblock /run/swarmd-installation.lock true || echo "$* under the installation lock" >>/var/lib/systemctl.log

if [ -e /run/swarmd.pid ]; then
    old=$(cat /run/swarmd.pid)
    [ "$1" != start ] || [ ! -e "/proc/$old/exe" ] || exit 0
    [ ! -e "/proc/$old/exe" ] || kill "$old"
    while [ -e "/proc/$old/exe" ]; do sleep 0.1; done
fi
rm -f /run/swarmd.sock /run/swarmd.pid
[ "$1" != stop ] || exit 0

program=$(sed -n 's/^ExecStart=//p' /etc/systemd/system/swarmd.service)
set -a
# shellcheck source=/dev/null
. /etc/default/swarmd
setsid "$program" </dev/null >>/var/lib/swarmd.log 2>&1 &
echo $! >/run/swarmd.pid

timeout 60 sh -c 'until [ -S /run/swarmd.sock ]; do sleep 0.1; done'
