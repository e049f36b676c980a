#!/usr/bin/env bash
# Stands in for `cargo build`. Its programs are copies of the file `code`. In the home folder, it logs its wrapper and
# its arguments to the file `builds`, copies the manifest to `manifest`, and fails if the file `fails` exists.
set -euo pipefail

echo "${RUSTC_WORKSPACE_WRAPPER:-none} $*" >>~/builds
cp Cargo.toml ~/manifest
[[ ! -e ~/fails ]] || exit 101

profile=debug
while (($# > 0)); do
    case $1 in
    --profile) profile=$2 ;;
    --target-dir) target=$2 ;;
    esac
    shift
done

install -D code "$target/$profile/swarmd"
install -D code "$target/$profile/swarmctl"
