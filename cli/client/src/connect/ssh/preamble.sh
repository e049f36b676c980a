# shellcheck shell=sh
# Precedes each script that runs on a server over SSH.

# sudo leaves these out on some systems.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin

# The settings of the daemon are for systemd, which accepts spaces, semicolons and Windows line ends without quotes.
export_settings() {
    while read -r line || [ -n "$line" ]; do
        line=${line%"$(printf '\r')"}
        value=${line#*=}

        case $value in
        \"*\" | \'*\')
            value=${value#?}
            value=${value%?}
            ;;
        esac
        case ${line%%=*} in
        *[!A-Z0-9_]*) ;;
        SWARMD_*) export "${line%%=*}=$value" ;;
        esac
    done
}
[ ! -f /etc/default/swarmd ] || export_settings </etc/default/swarmd

# shellcheck disable=SC2034 # The scripts use it.
certificate=${SWARMD_STATE_DIR:-/var/lib/swarmd}/certificates/swarm-node.crt
