# The recipes that people use. CI runs `.ci/run`, which installs what it needs.

# The build that `just bench` measures and `just package` packs.
profile := 'release'

# The last release, with which `bench` and the tests of upgrades compare. `.ci/released` reads this line.
last_release := '152c7d99'

# The simulator in an optimised build that keeps debug assertions and overflow checks.
checked_sim := 'cargo run --profile soak --quiet -p tests --bin sim --'

# The end-to-end tests with engines. With these packages and features, they reuse the build of CI.
engine_tests := 'cargo test --workspace --features tests/engine,tests/injected-bugs --test e2e'

# List the recipes.
default:
    @just --list

# What CI runs; never writes to the tree.
ci:
    bash .ci/run

# All checks that are too long for CI, or some parts: `just release-check drill docs`. Resumes where it has stopped.
[positional-arguments]
release-check *parts:
    @.ci/release-check "$@"

# Format, then lint and test the crates that differ from a commit: `just check`, `just check HEAD~3`.
[positional-arguments]
check commit='HEAD' *test_flags:
    @.ci/check "$@"

# Format, and apply what clippy can mend by itself.
fix:
    cargo fmt
    cargo clippy --workspace --all-targets --fix --allow-dirty

# The short tests and the slow ones, without those that need root or Docker. With SWARM_TEST_COMPOSE=PROGRAM, two more ask Compose.
test:
    cargo test --workspace --features tests/slow-tests
    [ -z "${SWARM_TEST_COMPOSE:-}" ] || cargo test --workspace --features tests/slow-tests --bins --test applications -- --ignored $(.ci/skip-flags)

# The long tests of some test programs: `just test-long --test scenarios`. Those of `e2e` need all that CI installs.
[positional-arguments]
test-long +programs:
    cargo test --workspace --features tests/engine,tests/injected-bugs --no-fail-fast "$@" -- --ignored $(.ci/long-tests)

# The long end-to-end tests of containers and projects.
test-long-containers:
    {{engine_tests}} -- --ignored $(.ci/skip-flags) containers::

# The other long end-to-end tests.
test-long-others:
    {{engine_tests}} -- --ignored $(.ci/long-tests) --skip containers::

# The data of all releases, and the upgrade from the programs of the last one. Needs root and Docker.
test-released:
    #!/usr/bin/env bash
    set -euo pipefail
    SWARM_TEST_RELEASED=$(.ci/released dev)
    export SWARM_TEST_RELEASED
    {{engine_tests}} -- --include-ignored released:: the_last_release an_earlier_release

# The end-to-end tests with the engine of Debian unstable and its containerd store: `just test-new-engine routers::`. Needs root.
[positional-arguments]
test-new-engine *filters:
    #!/usr/bin/env bash
    set -euo pipefail
    folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/new-engine")
    tests/engines/unstable.sh "$folder"
    SWARM_TEST_DOCKERD=$folder/bin/dockerd {{engine_tests}} -- --include-ignored $(.ci/skip-flags) "$@"

# The simulated world: `just sim 4711`, `just sim -c compose.yml --nodes 5`.
[positional-arguments]
sim *arguments:
    cargo run --quiet -p tests --bin sim -- "$@"

# Random seeds of all families for some minutes; shows all failures by checker: `just hunt 30 --swarm`.
hunt minutes='10' *arguments:
    cargo run --release --quiet -p tests --bin sim -- --hunt {{minutes}} {{arguments}}

# Take faults away from a seed that fails, as long as it fails: `just shrink 4711`.
shrink seed *arguments:
    cargo run --quiet -p tests --bin sim -- {{seed}} --shrink {{arguments}}

# The recorded traces, by a release build: they must be those of a debug build.
sim-check:
    cargo run --quiet --release -p tests --bin sim -- --check tests/data/traces.tsv

# Record the traces again, after a change that alters what happens when.
sim-record:
    cargo run --quiet -p tests --bin sim -- --record 1 2 3 5 8 13 21 34 > tests/data/traces.tsv

# Record a seed that finds each injected bug, so that its test need not search.
bug-seeds:
    #!/usr/bin/env bash
    set -euo pipefail
    if ! output=$(cargo test --workspace --features tests/engine,tests/injected-bugs --test injected_bugs -- --include-ignored --show-output); then
        echo "$output"
        exit 1
    fi
    sed -n 's/^found: //p' <<<"$output" | LC_ALL=C sort >tests/data/bug-seeds.tsv

# The long runs: many seeds of the simulation, then a busy worker and many kills.
soak: soak-setups soak-stories busy (churn '20')

# 200 fixed seeds of each setup of the simulation.
soak-setups:
    for setup in '' --loops --swarm --networks; do {{checked_sim}} --seeds 200 $setup || exit; done

# 50 fixed seeds of each story.
soak-stories:
    for story in data writers copies engines automation images deployments restarts commands backups; do {{checked_sim}} --seeds 50 --story $story || exit; done

# Builds `swarmd` and `swarmctl` of a release, once, and prints their folder: `just released a536225`.
released release=last_release:
    @.ci/released {{quote(profile)}} {{quote(release)}}

# Writes the pages with all commands and flags.
reference:
    UPDATE_EXPECT=1 cargo test --workspace --lib --bins flag_reference_is_current

# A Debian package and a tarball in target/package: `just package`, `just package arm64`. Needs debhelper.
package architecture='':
    #!/usr/bin/env bash
    set -euo pipefail
    architecture={{quote(architecture)}}
    target=${CARGO_TARGET_DIR:-target}
    if [[ -n $architecture && $architecture != "$(dpkg --print-architecture)" ]]; then
        if [[ $architecture != arm64 ]]; then
            echo "only arm64 can be built on another architecture: run \`just package\` on such a machine" >&2
            exit 1
        fi
        if ! hash aarch64-linux-gnu-gcc qemu-aarch64-static; then
            echo "install gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and qemu-user-static" >&2
            exit 1
        fi
        export CARGO_BUILD_TARGET=aarch64-unknown-linux-gnu
        export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
        target+=/$CARGO_BUILD_TARGET
    fi

    cargo build --locked --profile {{profile}} -p swarmd -p swarmctl
    # Built alone, so that the other programs do not get its features for tests.
    cargo build --locked --profile {{profile}} -p tests --bin sim
    node/package/build.sh "$target/{{profile}}" target/package "$architecture"

# The package on an emulated server: reboots, firewalls, encryption, `node add`. Needs root and QEMU (tests/servers/machine.sh).
server-test: package
    #!/usr/bin/env bash
    set -euo pipefail
    package=$(ls -t target/package/*_amd64.deb | head -1)
    tests/servers/run.sh "$package" target/server
    tests/servers/over_ssh.sh "$package" target/server
    tests/servers/over_ssh.sh "$package" target/server "$package"

# The speed targets, against etcd, Docker and the last release: `just bench`, `just bench writes`, `just bench size`.
bench *parts:
    #!/usr/bin/env bash
    set -euo pipefail
    target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
    export SWARM_BENCH_BINARY=$target/{{profile}}/swarmd
    cargo build --locked --profile {{profile}} -p swarmd -p swarmctl
    if [[ '{{parts}}' =~ ^$|tasks ]]; then
        released=$(.ci/released {{quote(profile)}} {{quote(last_release)}})
        export SWARM_BENCH_RELEASED=$released/swarmd
    fi
    cargo bench -p tests --bench targets -- {{parts}}

# A throw-away swarm on this machine, with a sample service.
dev:
    cargo run --bin swarmd -- dev

# A worker has more to do than it can, and misses no heartbeat: five minutes.
busy seconds='300':
    SWARM_BUSY_SECONDS={{seconds}} cargo test -p tests --test e2e full_load -- --include-ignored --nocapture

# Deploys processes again and again, and fails unless memory, files and objects level off.
soak-deployments count='2000':
    SWARM_SOAK_DEPLOYMENTS={{quote(count)}} cargo test -p tests --test e2e growth:: -- --include-ignored --nocapture

# Services change while everything is killed: 240 rounds take more than an hour.
churn rounds='4':
    SWARM_CHURN_ROUNDS={{rounds}} cargo test -p tests --test e2e whatever_is_killed -- --include-ignored --nocapture

# Random actions and faults on three nodes with a real database: `just drill 30`. Needs root, Docker and PostgreSQL.
drill minutes seed='':
    SWARM_DRILL_MINUTES={{quote(minutes)}} SWARM_DRILL_SEED={{quote(seed)}} {{engine_tests}} drill::database_keeps -- --include-ignored --nocapture

# Edits, clones and moves of a project with databases in its folder: `just drill-folders 30`. Also needs SQLite.
drill-folders minutes seed='':
    SWARM_DRILL_MINUTES={{quote(minutes)}} SWARM_DRILL_SEED={{quote(seed)}} {{engine_tests}} drill::folders -- --include-ignored --nocapture

# Real applications under Compose and on three nodes: `just apps patroni`. Needs root, mmdebstrap, micromamba and SWARM_TEST_COMPOSE.
apps names='patroni redis rabbitmq wordpress galera mongo nats':
    test -x "$SWARM_TEST_COMPOSE"
    SWARM_APPS={{quote(names)}} {{engine_tests}} apps:: -- --include-ignored --nocapture

# The models of sent folders and of a project's data, with many sequences.
data-models sequences='100000':
    SWARM_MODEL_SEQUENCES={{quote(sequences)}} cargo test --profile soak -p actors-stacks -p node-containers --lib no_sequence_

# Random sequences through Docker Compose and swarmctl: `just compare 300`, or `just compare 1 SEED`. Needs root, Docker and SWARM_TEST_COMPOSE=PROGRAM.
compare sequences seed='':
    test -x "$SWARM_TEST_COMPOSE"
    SWARM_COMPARE_SEQUENCES={{quote(sequences)}} SWARM_COMPARE_SEED={{quote(seed)}} {{engine_tests}} comparison::project_behaves -- --include-ignored --nocapture

# The cases after Compose's own tests, on the engine of Debian unstable: `just compare-cases hook_`. Needs root and SWARM_TEST_COMPOSE.
compare-cases names='all' tests='selected_':
    #!/usr/bin/env bash
    set -euo pipefail
    test -x "$SWARM_TEST_COMPOSE"
    folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/new-engine")
    [[ -v SWARM_TEST_DOCKERD && -v SWARM_TEST_BUILDX ]] || tests/engines/unstable.sh "$folder"
    export SWARM_TEST_DOCKERD=${SWARM_TEST_DOCKERD:-$folder/bin/dockerd}
    export SWARM_TEST_BUILDX=${SWARM_TEST_BUILDX:-$folder/bin/docker-buildx}
    SWARM_COMPOSE_SUITE={{quote(names)}} {{engine_tests}} compose_cases::{{quote(tests)}} -- --include-ignored --nocapture

# The steps that a failed drill has printed: `just drill-replay 'Named Move(Other) Dump'`.
drill-replay steps:
    SWARM_DRILL_STEPS={{quote(steps)}} {{engine_tests}} drill::database_keeps -- --include-ignored --nocapture
