# shellcheck shell=sh
# What `swarmctl node add`, `node upgrade` and `cluster rebuild` do on a server, as root: the first argument names the step.
# Each step can be repeated. preamble.sh of the client has set `certificate` and the variables of /etc/default/swarmd.
set -eu

staged=/usr/local/lib/swarmd-staged
# The package as it has arrived. It stays until the server has joined, so that a repeated command need not send it again.
upload=/usr/local/lib/swarmd-upload
# Exists while the running daemon may be older than the installed one.
restart_mark=/run/swarmd-needs-restart
# Locked during an installation, which continues if its swarmctl is interrupted.
installation_lock=/run/swarmd-installation.lock
state_directory=${SWARMD_STATE_DIR:-/var/lib/swarmd}
# Exists on the restored manager until `cluster rebuild` is complete.
rebuild_note=/var/lib/swarmd-rebuild.json
export DOCKER_HOST="${SWARMD_ENGINE_ADDR:-unix:///var/run/docker.sock}"
# needrestart would restart other services, such as Docker.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1

fail() {
    echo "$*" >&2
    exit 1
}

has() {
    command -v "$1" >/dev/null
}

# A new server may still be running its own updates.
run_apt() {
    apt-get -qq -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold "$@" </dev/null >&2
}

list_missing_packages() {
    has dockerd || has docker || echo docker.io
    if has dockerd && ! has docker && apt-cache show docker-cli >/dev/null 2>&1; then echo docker-cli; fi
    has nft || echo nftables
    has ip || echo iproute2
}

list_missing_backup_packages() {
    has restic || echo restic
    has rclone || echo rclone
}

# Prints the commands of a unit that someone has written or changed.
list_own_commands() {
    cat /etc/systemd/system/swarmd.service /etc/systemd/system/swarmd.service.d/*.conf 2>/dev/null |
        grep '^ExecStart=.' | grep -Evx 'ExecStart=/usr(/local)?/bin/swarmd'
}

print_package_status() {
    dpkg-query -W -f '${db:Status-Status}' swarmd 2>/dev/null || echo not-installed
}

# An interrupted installation counts too, so that it is finished with the package and not with a tarball.
has_debian_package() {
    status=$(print_package_status)

    [ "$status" != not-installed ] && [ "$status" != config-files ]
}

has_unfinished_package() {
    has_debian_package && [ "$(print_package_status)" != installed ]
}

# Waits for the installation of an interrupted command, which would otherwise delete the package that this command uploads.
await_installation() {
    [ -e $installation_lock ] || return 0

    flock --wait 900 $installation_lock true ||
        fail "an earlier command has been installing swarmd for 15 minutes: look for its apt-get or systemctl there"
}

describe() {
    await_installation

    echo "machine=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
    echo "system=$(uname -s) $(uname -m)"
    echo "hostname=${SWARMD_HOSTNAME:-$(uname -n)}"
    echo "addresses=$(ip -o address show 2>/dev/null | awk '{ sub("/.*", "", $4); print $4 }' | xargs)"
    echo "has_raft_log=$([ -z "$(ls -A "$state_directory/raft" 2>/dev/null)" ] || echo yes)"
    printf 'rebuild_note=%s\n' "$(cat $rebuild_note 2>/dev/null)"
    echo "has_systemd=$(has systemctl && echo yes)"
    echo "has_apt=$(has apt-get && echo yes)"
    echo "has_debian_package=$(has_debian_package && echo yes)"
    echo "has_unfinished_package=$(has_unfinished_package && echo yes)"
    echo "has_own_unit=$(list_own_commands >/dev/null && echo yes)"
    echo "has_restart_mark=$([ ! -e $restart_mark ] || echo yes)"
    echo "has_old_backup_timer=$(systemctl is-enabled swarm-backup.timer 2>/dev/null | grep '^enabled')"
    echo "has_settings_without_idle=$([ ! -f /etc/default/swarmd ] || [ "${SWARMD_IDLE:-}" = true ] || echo yes)"
    echo "missing_packages=$(list_missing_packages | xargs)"
    echo "missing_backup_packages=$(list_missing_backup_packages | xargs)"
    echo "upload_checksum=$(sha256sum $upload 2>/dev/null | cut -d ' ' -f 1)"
    echo "version=$(swarmd --version 2>/dev/null)"
    echo "docker_swarm=$(ask_docker info --format '{{.Swarm.LocalNodeState}}' | xargs)"
    echo "certificate=$([ ! -f "${certificate:?}" ] || tr '\n' '|' <"$certificate")"
}

list_unfinished_docker_packages() {
    dpkg-query -W -f '${db:Status-Status} ${Package}\n' docker.io docker-ce containerd containerd.io 2>/dev/null |
        awk '$1 == "unpacked" || $1 == "half-configured" { print $2 }'
}

# Prints the answer of the engine, nothing if there is no engine, and `hung` if it does not answer.
ask_docker() {
    timed_out=124
    status=0
    timeout 20 docker "$@" 2>/dev/null || status=$?

    if [ $status -eq $timed_out ]; then echo hung; fi
}

# An engine that hangs may have some too.
has_running_containers() {
    [ -n "$(ask_docker ps --quiet)" ]
}

# apt finishes every interrupted installation, which for Docker means a restart of all containers.
check_docker_is_configured() {
    unfinished=$(list_unfinished_docker_packages | xargs)

    [ -z "$unfinished" ] || ! has_running_containers ||
        fail "the installation of $unfinished is unfinished: run \`dpkg --configure --pending\` there, which restarts its containers"
}

# docker.io would replace the containerd.io of a running program.
install_with_apt() {
    run_apt install -y --no-remove "$@"
}

# The update fails if one source is dead, although it has read the others. It also fails while another program updates, because
# the timeout of the lock does not apply to it.
update_and_install() {
    attempts=0
    until run_apt update; do
        if install_with_apt "$@"; then return 0; fi

        attempts=$((attempts + 1))
        [ $attempts -lt 6 ] || fail "apt-get update keeps failing"
        sleep 20
    done

    install_with_apt "$@"
}

install_packages() {
    check_docker_is_configured
    update_and_install "$@"

    # docker.io only recommends these two. Before Debian 13, it includes docker-cli.
    case " $* " in
    *" docker.io "*)
        has docker || install_with_apt docker-cli
        has update-ca-certificates || install_with_apt ca-certificates
        ;;
    esac
}

receive() {
    mkdir -p "$(dirname $upload)"
    cat >$upload
}

# Unpacks the uploaded package, and prints the version of its swarmd. That fails for another processor or C library.
stage() {
    rm -rf $staged
    mkdir -p $staged

    case $1 in
    debian)
        cp $upload $staged/swarmd.deb
        dpkg-deb --extract $staged/swarmd.deb $staged
        ln -s usr/bin $staged/bin
        ;;
    tarball) tar -xzf $upload --no-same-owner --strip-components=1 -C $staged ;;
    programs) tar -xf $upload --no-same-owner -C $staged ;;
    esac

    if ! $staged/bin/swarmd --version; then
        unstage
        fail "this swarmd does not run on $(uname -m) with $(getconf GNU_LIBC_VERSION 2>/dev/null || echo 'its C library'):" \
            "name a package for this server with --package"
    fi
}

unstage() {
    rm -rf $staged $upload
}

# Checks the kernel before anything is installed.
check_staged() {
    $staged/bin/swarmd check --executor docker --engine-addr unix://$staged/no-engine
}

# A program is renamed into its place, so that an interruption leaves the old or the new one.
install_files() {
    mkdir -p /usr/local/bin /etc/default /etc/systemd/system
    [ ! -d $staged/share ] || cp -r $staged/share /usr/local/

    [ -e /etc/default/swarmd ] || cp -p $staged/systemd/swarmd.default /etc/default/swarmd
    cp $staged/systemd/*.service /etc/systemd/system/

    sync
    mv -f $staged/bin/* /usr/local/bin/
    systemctl daemon-reload
}

install_debian_package() {
    # apt cannot reinstall a package that is not configured.
    case $(print_package_status) in
    unpacked | half-configured) dpkg --force-confold --configure swarmd </dev/null >&2 ;;
    esac

    run_apt install -y --reinstall $staged/swarmd.deb
}

with_installation_lock() {
    # Whoever can read the file could hold the lock.
    (umask 077 && touch $installation_lock)
    exec 9<$installation_lock
    flock --wait 10 9 || fail "another command is installing swarmd there: repeat this command when that one has ended"

    # The shell keeps the lock, but the programs that it starts do not inherit it.
    "$@" 9>&-
}

# Installs the staged package, and restarts the daemon. Tasks keep running.
activate() {
    with_installation_lock install_and_restart
}

install_and_restart() {
    [ ! -f $staged/swarmd.deb ] || check_docker_is_configured

    touch $restart_mark
    if [ -f $staged/swarmd.deb ]; then
        install_debian_package
        # The package does not start a daemon that was disabled with an earlier cluster.
        systemctl start swarmd
    else
        install_files
        systemctl restart swarmd
    fi
    systemctl enable --quiet swarmd

    rm -r $restart_mark $staged
}

check() {
    swarmd check --executor docker
}

# Describes the newest backup of the recovery file on standard input.
inspect_backup() {
    exec swarmd inspect --recovery-file - --format json
}

note_rebuild() {
    (umask 077 && cat >$rebuild_note.new)
    sync $rebuild_note.new
    mv $rebuild_note.new $rebuild_note
    sync "$(dirname $rebuild_note)"
}

# Makes this server the manager of the cluster whose recovery file is on standard input. The arguments are its address, and
# further flags of `swarmd restore`.
restore_cluster() {
    with_installation_lock stop_and_restore "$@"
}

stop_and_restore() {
    [ ! -f "$certificate" ] || fail "it has just become a node of a cluster"
    systemctl stop swarmd </dev/null

    sed -i '/^SWARMD_ADVERTISE_REMOTE_API=/d' /etc/default/swarmd
    printf '\nSWARMD_ADVERTISE_REMOTE_API=%s\n' "$1" >>/etc/default/swarmd
    shift

    swarmd restore --state-dir "$state_directory" --recovery-file - "$@"
}

start_daemon() {
    systemctl start swarmd
}

end_rebuild() {
    rm -f $rebuild_note $upload
}

list_addresses() {
    ip -o -4 address show scope global
}

# Prints the route to an address, which names the address of this server.
show_route() {
    ip -o -4 route get "$1"
}

on_server() {
    exec swarmctl on-server "$@"
}

"$@"
