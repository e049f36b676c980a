#!/usr/bin/env bash
# Unpacks the Docker engine of Debian unstable into a folder: `unstable.sh FOLDER`.
# With FOLDER/bin first on PATH, `dockerd` is that engine, with the containerd image store. Buildx is beside it.
# Installs nothing, and leaves the state of the machine's apt alone.
set -euo pipefail

folder=$(realpath -m "${1:?usage: unstable.sh FOLDER}")
root=$folder/root
oldest_version=28.5.2

fail() {
    echo "unstable.sh: $*" >&2
    exit 1
}

configured_mirror() {
    # shellcheck disable=SC2016 # apt expands the field.
    apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p
}

private_apt() {
    apt-get -qq -o Dir::State="$folder/apt" -o Dir::State::status=/dev/null -o Dir::Cache="$folder/apt" \
        -o Dir::Etc::SourceList="$folder/apt/sources.list" -o Dir::Etc::SourceParts=- "$@"
}

download() {
    local mirror=${DEBIAN_MIRROR:-$(configured_mirror)}
    [[ -n $mirror ]] || fail "apt knows no Debian mirror: run apt-get update, or set DEBIAN_MIRROR"

    mkdir -p "$folder"/apt/{lists,archives}/partial
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror unstable main" >"$folder/apt/sources.list"
    private_apt update --error-on=any
    private_apt clean
    private_apt install --download-only --no-install-recommends docker.io docker-buildx patchelf
}

unpack() {
    rm -rf "$root"
    for package in "$folder"/apt/archives/{docker,containerd,runc,tini,patchelf,lib}*.deb; do
        dpkg-deb --extract "$package" "$root"
    done
}

# The programs need the C library of unstable. They start themselves again through /proc/self/exe,
# so a wrapper that calls the loader would not do: each program has to name the loader itself.
relocate() {
    local loader libraries
    loader=$(find "$root/usr/lib" -type f -name 'ld-linux*' -print -quit)
    libraries=$(dirname "$loader")
    local patchelf=("$loader" --library-path "$libraries" "$root/usr/bin/patchelf")

    mkdir -p "$root/engine"
    for name in dockerd docker-proxy containerd containerd-shim-runc-v2 runc docker-buildx; do
        local program=$root/engine/$name
        mv "$(find "$root/usr" -type f -executable -name "$name" -print -quit)" "$program"
        if "${patchelf[@]}" --print-interpreter "$program" &>/dev/null; then
            "${patchelf[@]}" --set-interpreter "$loader" "$program"
            "${patchelf[@]}" --force-rpath --set-rpath "$libraries" "$program"
        fi
    done
    mv "$root/usr/bin/tini-static" "$root/engine/docker-init"
}

write_wrapper() {
    mkdir -p "$folder/bin"
    cat >"$folder/bin/dockerd" <<END
#!/bin/sh
PATH="$root/engine:\$PATH" exec dockerd --feature containerd-snapshotter=true "\$@"
END
    chmod +x "$folder/bin/dockerd"
    ln -sf "$root/engine/docker-buildx" "$folder/bin/docker-buildx"
}

check_version() {
    local version
    version=$("$folder/bin/dockerd" --version | awk -F '[ ,]' '{ print $3 }')
    dpkg --compare-versions "$version" ge $oldest_version || fail "the mirror has engine $version, which is older than $oldest_version"
    echo "Docker Engine $version is in $folder/bin"
}

download
unpack
relocate
write_wrapper
check_version
