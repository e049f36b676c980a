#!/usr/bin/env bash
# An emulated Debian machine with its own kernel, systemd, cgroup v2, AppArmor and Docker.
# Needs root, and Debian's debootstrap, e2fsprogs, iproute2, openssh-client and qemu-system-x86.
#
#   machine.sh build DIR        make it; SUITE and PACKAGES choose the release and more packages
#   export MACHINE=DIR               for the other commands; a copy of DIR is another machine
#   machine.sh up               boot it, unless it runs, and wait for systemd
#   machine.sh run CMD          run a shell command in it, as root
#   machine.sh copy FILE... TO  copy files into it
#   machine.sh beside CMD...    run a program of this machine in its network, with an `ssh` that can log in
#   machine.sh cut              cut its power
#   machine.sh down             shut it down and remove its network
#
# Emulation is slow: a boot takes minutes, and needs a core to itself.
# The machine is 192.0.2.2. Its gateway and name server is 192.0.2.1, in the network namespace that
# `up` prints, which has no route out. A firewall in it must allow TCP 22. See also DIR/console.log.
set -euo pipefail

die() { echo "$*" >&2; exit 1; }

build() {
    local mirror root=$dir/root
    # shellcheck disable=SC2016 # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [[ $mirror ]] || die "apt knows no Debian mirror: run apt-get update"
    [[ ! -e $root && ! -e $dir/disk ]] || die "$dir has a machine already"
    mkdir -p "$root"
    unshare --mount debootstrap --variant=minbase "${SUITE:-trixie}" "$root" "$mirror"
    ssh-keygen -q -t ed25519 -N '' -C test-machine -f "$dir/key"
    install -D -m 600 "$dir/key.pub" "$root/root/.ssh/authorized_keys"
    cp /etc/hosts "$root/etc/"
    apt-config dump Acquire::http >"$root/etc/apt/apt.conf"
    unshare --mount --pid --fork chroot "$root" /bin/sh -eu <<'END'
export DEBIAN_FRONTEND=noninteractive LC_ALL=C TMPDIR=/tmp
mount -t proc proc /proc
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d
echo '/dev/vda / ext4 defaults 0 1' >/etc/fstab
get() { apt-get install -y --no-install-recommends -o DPkg::Options::=--force-unsafe-io "$@" </dev/null; }
get --download-only firewalld rclone restic # for `apt install` in the machine
get linux-image-cloud-amd64 zstd e2fsprogs systemd-sysv systemd-resolved dbus openssh-server \
    docker.io '?exact-name(docker-cli)' crun apparmor nftables ufw wireguard-tools tcpdump \
    busybox-static ca-certificates curl iproute2 jq procps ${PACKAGES:-}
echo machine >/etc/hostname
printf '127.0.0.1 localhost\n127.0.1.1 machine\n' >/etc/hosts
printf '[Match]\nName=en*\n[Network]\nAddress=192.0.2.2/24\nGateway=192.0.2.1\nDNS=192.0.2.1\n' \
    >/etc/systemd/network/uplink.network
systemctl enable systemd-networkd
systemctl mask apt-daily.timer apt-daily-upgrade.timer ldconfig.service e2scrub_reap.service getty.target
# Under emulation, the profiles of a hundred absent programs take minutes to compile.
find /etc/apparmor.d -maxdepth 1 -type f ! -name runc ! -name crun -delete
rm /usr/sbin/policy-rc.d /etc/apt/apt.conf
END
    cp "$root/vmlinuz" "$root/initrd.img" "$dir/"
    mkfs.ext4 -q -d "$root" "$dir/disk" 8G
    rm -rf --one-file-system "$root"
}

running() { [[ -s $dir/pid ]] && grep -qsF "$dir/disk" "/proc/$(<"$dir/pid")/cmdline"; }

# Runs ssh or scp.
remote() { ip netns exec "$ns" "$1" "${ssh_options[@]}" "${@:2}"; }

beside() {
    mkdir -p "$dir/bin"
    # The same calls can run at once, so the script is renamed into its place.
    printf '#!/usr/bin/env bash\nexec /usr/bin/ssh %s "$@"\n' "${ssh_options[*]@Q}" >"$dir/bin/ssh.$$"
    chmod +x "$dir/bin/ssh.$$"
    mv "$dir/bin/ssh.$$" "$dir/bin/ssh"

    PATH=$dir/bin:$PATH exec ip netns exec "$ns" "$@"
}

run() { remote ssh 192.0.2.2 "$@"; }

up() {
    if [[ ! -e /run/netns/$ns ]]; then
        ip netns add "$ns"
        printf '%s\n' 'link set lo up' 'tuntap add tap0 mode tap' 'addr add 192.0.2.1/24 dev tap0' 'link set tap0 up' |
            ip -n "$ns" -batch -
    fi
    running || ip netns exec "$ns" qemu-system-x86_64 -accel tcg -smp 1 -m 2G -nodefaults -display none \
        -kernel "$dir/vmlinuz" -initrd "$dir/initrd.img" \
        -append 'root=/dev/vda console=ttyS0 mitigations=off tsc=reliable systemd.default_timeout_start_sec=600' \
        -drive "file=$dir/disk,format=raw,if=virtio" -device virtio-rng-pci \
        -netdev tap,id=net,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile= \
        -serial "file:$dir/console.log" -pidfile "$dir/pid" -daemonize
    until [[ $(run systemctl is-system-running --wait 2>/dev/null) =~ running|degraded ]]; do
        if ! running || ((SECONDS > 900)); then die "it did not boot: see $dir/console.log"; fi
        sleep 2
    done </dev/null
    echo "$ns"
}

cut_power() {
    if running; then kill -KILL "$(<"$dir/pid")"; fi
    while running; do sleep 1; done
}

down() {
    if running; then run systemctl poweroff </dev/null || true; fi
    while running && ((SECONDS < 300)); do sleep 1; done
    cut_power
    if [[ -e /run/netns/$ns ]]; then ip netns delete "$ns"; fi
}

[[ ${1:-} =~ ^(build|up|run|copy|beside|cut|down)$ ]] || die "$(sed -n '2,/^set/s/^# \?//p' "$0")"
if [[ $1 == build ]]; then MACHINE=${2:?name a folder}; fi
dir=$(realpath -m "${MACHINE:?set it to the folder of the machine}")
ns=machine-$(sha256sum <<<"$dir" | head -c 8)
ssh_options=(-F none -i "$dir/key" -o{User=root,IdentitiesOnly=yes,BatchMode=yes,LogLevel=error}
    -o{StrictHostKeyChecking=no,UserKnownHostsFile=/dev/null,ConnectTimeout=30,ServerAliveInterval=20})
case $1 in
build) build ;;
up) up ;;
run) run "${@:2}" ;;
copy) remote scp -r "${@:2:$#-2}" "192.0.2.2:${!#}" ;;
beside) beside "${@:2}" ;;
cut) cut_power ;;
down) down ;;
esac
