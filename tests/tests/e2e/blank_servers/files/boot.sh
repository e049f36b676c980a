#!/bin/sh
# The first process of a test server, in its own namespaces: boot.sh FOLDER HOSTNAME ADDRESS. It hides the folders of this
# machine that an installation changes, and starts Docker and sshd. FOLDER has the key of the user and the systemctl to use.
set -eu
shared=$1
disk=$1/$2
mkdir -p "$disk/local/sbin" "$disk/lib" "$disk/backups" "$disk/srv"

cp -a /etc "$disk/etc"
rm -f "$disk"/etc/default/swarm* "$disk/etc/docker/daemon.json"
cp "$shared/systemctl" "$disk/local/sbin/"
cp "$shared/key.pub" "$disk/etc/authorized_keys"
touch "$disk/etc/login.sh"
echo "deploy:*:4321:4321::/:/bin/sh" >>"$disk/etc/passwd"
echo "root:*:::::::" >"$disk/etc/shadow"
echo "deploy ALL=(ALL) NOPASSWD: ALL" >"$disk/etc/sudoers.d/deploy"

for pair in etc:/etc local:/usr/local lib:/var/lib backups:/var/backups srv:/srv; do
    mount --bind "$disk/${pair%:*}" "${pair#*:}"
done
mount -t tmpfs tmpfs /run
mkdir /run/sshd
hostname "$2"

GOGC=800 dockerd >"$disk/dockerd.log" 2>&1 &
until docker info >/dev/null 2>&1; do sleep 0.2; done
tar -c /bin/busybox 2>/dev/null | docker import - busybox:1 >/dev/null

# shellcheck disable=SC2016 # The login shell expands it.
login='. /etc/login.sh; eval "$SSH_ORIGINAL_COMMAND"'
/usr/sbin/sshd -D -f /dev/null -E "$disk/sshd.log" -h "$shared/key" -o "ListenAddress $3" -o "ForceCommand $login" \
    -o "AuthorizedKeysFile /etc/authorized_keys" -o "StrictModes no" -o "SetEnv XDG_CACHE_HOME=/var/lib/cache" &
wait
