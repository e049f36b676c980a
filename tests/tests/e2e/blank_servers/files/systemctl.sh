#!/bin/sh
# Stands in for systemd on a test server. It records each call, and stops and starts swarmd as its unit says.
set -eu
echo "$*" >>/var/lib/systemctl.log
case "$*" in
"start swarmd" | "stop swarmd" | "restart swarmd") ;;
*) exit 0 ;;
esac

flock --nonblock /run/swarmd-installation.lock true || echo "$* under the installation lock" >>/var/lib/systemctl.log

if [ -e /run/swarmd.pid ]; then
    old=$(cat /run/swarmd.pid)
    kill "$old"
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
