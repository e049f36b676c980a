#!/usr/bin/env bash
# Writes a Debian package, a tarball and their checksums. Needs Debian's debhelper.
# Usage: build.sh FOLDER_WITH_BINARIES OUTPUT_FOLDER [DEBIAN_ARCHITECTURE]
set -euo pipefail
umask 022

if ! command -v dh >/dev/null; then
    echo "dh is missing: install debhelper" >&2
    exit 1
fi
binaries=$(realpath "${1:?name the folder with swarmd, swarmctl and sim}")
mkdir -p "${2:?name the output folder}"
output=$(realpath "$2")
cd "$(dirname "$0")/../.."

architecture=${3:-$(dpkg --print-architecture)}
gnu_type=$(dpkg-architecture --host-arch "$architecture" --query DEB_HOST_GNU_TYPE 2>/dev/null)
processor=${gnu_type%%-*}

# Runs one of the binaries, which write their own manuals and completions.
run() {
    if [[ $architecture == "$(dpkg --print-architecture)" ]]; then
        "$binaries/$1" "${@:2}"
    else
        "qemu-$processor-static" -L "/usr/$gnu_type" "$binaries/$1" "${@:2}"
    fi
}

install_stripped() {
    install -D --strip --strip-program="$gnu_type-strip" "$@"
}

# The time of the commit lets a later build upgrade an earlier one.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
version=$(run swarmd --version | cut -d' ' -f2)+$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S)
name=swarmd-$version-linux-$processor
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/$name

mkdir -p "$tree"/share/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
for program in swarmd swarmctl; do
    install_stripped "$binaries/$program" "$tree/bin/$program"
    run "$program" man "$tree/share/man/man1"
    run "$program" completion bash >"$tree/share/bash-completion/completions/$program"
    run "$program" completion zsh >"$tree/share/zsh/vendor-completions/_$program"
    run "$program" completion fish >"$tree/share/fish/vendor_completions.d/$program.fish"
done
install_stripped "$binaries/sim" "$tree/bin/swarm-sim"
install -D -m 644 -t "$tree/share/doc/swarmd/examples" docs/examples/*.yml
install -D -m 644 -t "$tree/share/doc/swarmd/examples/monitoring" docs/examples/monitoring/*
install -D -m 644 -t "$tree/share/doc/swarmd/examples/database" docs/examples/database/*
# Not below share/doc, where Debian compresses large files.
install -D -m 755 -t "$tree/share/swarmd" docs/examples/*.sh
install -m 644 LICENSE "$tree/share/doc/swarmd/copyright"
install -m 644 CHANGELOG.md "$tree/share/doc/swarmd/"
install -D -m 644 -t "$tree/systemd" node/package/debian/*.{service,default}
sed -i 's|/usr/bin/|/usr/local/bin/|' "$tree"/systemd/*.service
glibc=$("$gnu_type-objdump" -p "$tree"/bin/{swarmd,swarmctl,swarm-sim} | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -1)
echo "These binaries need glibc $glibc or newer." | tee "$tree/REQUIREMENTS"
tar -C "$work" --sort=name --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" -czf "$work/$name.tar.gz" "$name"

cp -r node/package/debian "$tree/"
cd "$tree"
cat >debian/changelog <<END
swarmd ($version) stable; urgency=medium

  * See CHANGELOG.md.

 -- $(sed -n 's/^Maintainer: //p' debian/control)  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
END
DEB_BUILD_OPTIONS=noautodbgsym dpkg-buildpackage --host-arch "$architecture" --build=binary --no-sign --no-check-builddeps >/dev/null

cd "$work"
mv -- *.deb *.tar.gz "$output"

# The folder may also have this version for another architecture.
cd "$output"
sha256sum -- *"$version"*.{deb,tar.gz} | tee SHA256SUMS
