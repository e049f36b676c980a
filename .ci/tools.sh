# shellcheck shell=bash
# Installs the programs that the checks need, and names them in variables. `.ci/run` and `.ci/release-check` source
# this file at the root of the workspace, with CARGO_TARGET_DIR set.

# What some tests need and this machine lacks, each with the reason.
unavailable=()

install_build_tools() {
    if ! command -v cc >/dev/null || ! command -v git >/dev/null || ! command -v ip >/dev/null; then
        apt-get update -qq
        apt-get install -y -qq gcc libc6-dev git iproute2
    fi
}

# Prints the Debian packages that the tests need and this machine lacks. The tests start engines of their own, whose
# images contain nothing but busybox.
missing_packages() {
    command -v dockerd >/dev/null || echo docker.io
    command -v cfssl >/dev/null || echo golang-cfssl
    command -v chromium >/dev/null || printf '%s\n' chromium fonts-dejavu-core
    command -v curl >/dev/null || echo curl
    command -v pebble >/dev/null || echo pebble
    command -v dh >/dev/null || echo debhelper
    command -v jq >/dev/null || echo jq
    command -v mariadb >/dev/null || echo mariadb-client-core
    command -v mariadbd >/dev/null || echo mariadb-server-core
    command -v nginx >/dev/null || echo nginx-light
    command -v npm >/dev/null || echo npm
    command -v nft >/dev/null || echo nftables
    command -v iptables >/dev/null || echo iptables
    command -v python3 >/dev/null || echo python3
    command -v prometheus >/dev/null || echo prometheus
    command -v prometheus-alertmanager >/dev/null || echo prometheus-alertmanager
    command -v rclone >/dev/null || echo rclone
    command -v redis-cli >/dev/null || echo redis-tools
    command -v restic >/dev/null || echo restic
    command -v shellcheck >/dev/null || echo shellcheck
    [[ -x /usr/sbin/sshd ]] || echo openssh-server
    command -v sudo >/dev/null || echo sudo
    [[ -x /usr/sbin/unbound ]] || echo unbound
    command -v sqlite3 >/dev/null || echo sqlite3
    python3 -c 'import ensurepip' 2>/dev/null || echo python3-venv
    command -v sysctl >/dev/null || echo procps
    dpkg --status busybox-static >/dev/null 2>&1 || echo busybox-static
    compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || echo postgresql
}

download_packages() {
    local missing
    mapfile -t missing < <(missing_packages)
    ((${#missing[@]} > 0)) || return 0

    echo "Downloading ${missing[*]}"
    apt-get update -qq
    apt-get install -y -qq --download-only --no-install-recommends "${missing[@]}"
}

# Installs what `download_packages` has fetched. No build may run meanwhile, because this can replace the C library.
install_packages() {
    local missing
    mapfile -t missing < <(missing_packages)
    ((${#missing[@]} > 0)) || return 0

    if [[ " ${missing[*]} " == *" postgresql "* ]]; then
        # The drill needs only its files. With this setting, the package creates and starts no server.
        mkdir -p /etc/postgresql-common/createcluster.d
        echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/no-server.conf
    fi
    if [[ " ${missing[*]} " == *" openssh-server "* ]]; then
        # The tests start their own sshd. With this file, the package starts none.
        mkdir -p /etc/ssh
        touch /etc/ssh/sshd_not_to_be_run
    fi
    if [[ " ${missing[*]} " == *" unbound "* ]]; then
        # The tests start their own resolver. The masked unit keeps the package's one from becoming that of this machine.
        mkdir -p /etc/systemd/system
        ln -sf /dev/null /etc/systemd/system/unbound.service
    fi
    apt-get install -y -qq --no-install-recommends "${missing[@]}"
}

provide_python_clients() {
    python3 -m venv "$CARGO_TARGET_DIR/python"
    export PATH="$CARGO_TARGET_DIR/python/bin:$PATH"
    pip install --quiet --disable-pip-version-check --requirement tests/clients/requirements.txt
}

# Installs a program from conda-forge, and names it in a variable. If that fails, the variable keeps its value. The last
# argument is needed only if the program is not named like its package.
provide_from_conda() {
    local variable=$1 package=$2 version=$3 program=${4:-$2}
    local folder=$CARGO_TARGET_DIR/$package-$version

    if [[ -x $folder/bin/$program ]] ||
        micromamba create -q -y -p "$folder" -c conda-forge "$package=$version" >/dev/null; then
        export "$variable=$(realpath "$folder/bin/$program")"
    elif [[ -z ${!variable:-} ]]; then
        unavailable+=("$program: micromamba is missing, or cannot install it")
    fi
}

# The peers with which tests compare, and compose files of other projects, which are not part of the repository.
provide_references() {
    provide_from_conda SWARM_TEST_COMPOSE docker-compose 5.5.1
    provide_from_conda SWARM_TEST_TRAEFIK traefik 3.7.1
    provide_from_conda SWARM_TEST_RESTIC restic 0.18.1
    provide_from_conda SWARM_TEST_SEAWEEDFS seaweedfs 4.18 weed

    if [[ -d ../shared/compose ]]; then
        SWARM_COMPOSE_CASES=$(realpath ../shared/compose)
        export SWARM_COMPOSE_CASES
    elif [[ -z ${SWARM_COMPOSE_CASES:-} ]]; then
        unavailable+=("the compose files of other projects: SWARM_COMPOSE_CASES names no folder")
    fi
}

# Without a cached build, this also compiles the dependencies that the release shares with the tests.
provide_last_release() {
    [[ -z ${SWARM_TEST_RELEASED:-} ]] || return 0

    local folder status=0
    folder=$(.ci/released dev) || status=$?
    case $status in
    0) export SWARM_TEST_RELEASED=$folder ;;
    3) unavailable+=("the last release: its commit is not in the history of this clone") ;;
    *) return "$status" ;;
    esac
}

# All of the above, and what only `.ci/release-check` needs.
provide_all_tools() {
    install_build_tools
    download_packages
    install_packages
    if ! command -v mmdebstrap >/dev/null; then
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends mmdebstrap
    fi

    provide_python_clients
    provide_references
    provide_last_release
}

print_unavailable() {
    local prerequisite
    for prerequisite in "${unavailable[@]}"; do
        echo "Without $prerequisite"
    done
}
