#!/bin/bash
# Moves a swarm of two engines to swarmd and back, with the commands of docs/guides/migration.md.
#
# FIRST, SECOND              DOCKER_HOST values (unix://) of two engines that are in no swarm
# FIRST_ADDR, SECOND_ADDR    their IP addresses
# FIRST_NETNS, SECOND_NETNS  the paths of their network namespaces
# IMAGE                      a busybox image that both have
# swarmd and swarmctl must be in PATH.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."

guide=docs/guides/migration.md
# Machine 0 is the manager, machine 1 the worker.
hosts=("${FIRST:?}" "${SECOND:?}")
addrs=("${FIRST_ADDR:?}" "${SECOND_ADDR:?}")
namespaces=("${FIRST_NETNS:?}" "${SECOND_NETNS:?}")
: "${IMAGE:?}"
engine_nodes=("" "") swarmd_nodes=("" "") pids=()
work=$(mktemp -d)

engine() { timeout 60 docker -H "${hosts[$1]}" "${@:2}"; }
cluster() { timeout 60 docker -H "unix://$work/0/docker.sock" "$@"; }

finish() {
    local status=$? i
    trap - ERR
    set +e
    if ((status != 0)); then
        for manager in "${hosts[0]}" "unix://$work/0/docker.sock"; do
            timeout 10 docker -H "$manager" node ls && timeout 10 docker -H "$manager" stack ps --no-trunc shop
        done
        tail -n 100 "$work"/*/swarmd.log
    fi >&2
    for i in 1 0; do
        timeout 30 swarmctl --socket "$work/$i/control.sock" cluster leave --force
        engine "$i" swarm leave --force
        engine "$i" network prune --force --filter label=com.docker.stack.namespace=shop
    done >/dev/null 2>&1
    ((${#pids[@]} == 0)) || kill "${pids[@]}"
    wait
    engine 1 volume rm shop_data >/dev/null 2>&1
    rm -rf "$work"
    exit "$status"
}
trap finish EXIT
trap 'exit 1' INT TERM
trap 'echo "FAILED at line $LINENO, called from ${BASH_LINENO[*]}: $BASH_COMMAND" >&2' ERR

# Repeats a command until it succeeds. The command runs without `set -e`.
eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" >"$work/attempt" 2>&1; do
        ((SECONDS < deadline)) || { echo "timed out: $*" && cat "$work/attempt" && return 1; } >&2
        sleep 0.3
    done
}

prints() {
    local output
    output=$("${@:2}") || return
    [[ $output == "$1" ]] || { echo "expected '$1', got '$output'" >&2 && return 1; }
}

# Prints the code block of a step, with the socket of a machine.
block() {
    echo "$1" >>"$work/steps"
    sed -n "/^# $1: /,/^\`\`\`/p" "$guide" | sed "1d;\$d;s|/var/run/swarmd-docker.sock|$work/$2/docker.sock|g" | grep .
}

# step NAME ON [FOR]: runs a step on one machine, with the node IDs of another one.
step() {
    local on=$2 for=${3:-$2} commands
    echo "[${SECONDS}s] step $1 for machine $for" >&2
    commands=$(block "$1" "$on") || return
    DOCKER_HOST=${hosts[on]} SWARM_SOCKET=$work/$on/control.sock ADDR=${addrs[on]} MANAGER_ADDR=${addrs[0]} \
        ENGINE_NODE=${engine_nodes[for]} SWARMD_NODE=${swarmd_nodes[for]} \
        timeout 120 nsenter --net="${namespaces[on]}" bash -euo pipefail -c "$commands"
}

read_node_ids() {
    local ids
    ids=$(step 2c "$1")
    engine_nodes[$1]=${ids%$'\n'*} swarmd_nodes[$1]=${ids#*$'\n'}
}

# in_task MACHINE NODE SERVICE COMMAND: runs a command in the container that this node has started for the service.
in_task() {
    local container
    container=$(engine "$1" ps --quiet --filter "label=com.docker.swarm.node.id=$2" \
        --filter "label=com.docker.swarm.service.name=shop_$3") || return
    engine "$1" exec "$container" "${@:4}"
}

# Checks the stack on these two nodes. The request from web to db crosses the machines.
check_stack() {
    eventually prints "$data" in_task 1 "$2" db cat /data/rows
    eventually prints "$data" in_task 0 "$1" web busybox timeout 3 wget -qO- http://db/rows
    eventually prints "$secret" in_task 0 "$1" web cat /run/secrets/password
}

published() {
    # shellcheck disable=SC2016 # The inner shell expands it.
    timeout 5 nsenter --net="${namespaces[1 - $1]}" bash -c \
        'exec 3<>"/dev/tcp/$0/8080" && printf "GET /password HTTP/1.0\r\n\r\n" >&3 && tail -n 1 <&3' "${addrs[$1]}"
}

# Builds the swarm.
engine 0 swarm init --advertise-addr "${addrs[0]}" >/dev/null
tokens=("$(engine 0 swarm join-token -q manager)" "$(engine 0 swarm join-token -q worker)")
engine 1 swarm join --advertise-addr "${addrs[1]}" --token "${tokens[1]}" "${addrs[0]}:2377"
for i in 0 1; do engine_nodes[i]=$(engine "$i" info --format '{{.Swarm.NodeID}}'); done
eventually engine 0 node update --label-add tier=web "${engine_nodes[0]}"
eventually engine 0 node update --label-add tier=db --label-add empty= \
    --label-add $'-odd key=a=b, "c" \'d\' $(false) * \\n %s \xc3\xa9\n\n' "${engine_nodes[1]}"
labels=$(engine 0 node inspect --format '{{json .Spec.Labels}}' "${engine_nodes[1]}")
data=rows-$RANDOM secret=password-$RANDOM
echo "$secret" >"$work/password"
# db has no virtual IP, because those of engines need IPVS in the kernel.
cat >"$work/stack.yml" <<EOF
version: "3.8"
services:
  db:
    image: $IMAGE
    command: [httpd, -f, -h, /data]
    stop_grace_period: 1s
    volumes: ["data:/data"]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.labels.tier==db]}}
  web:
    image: $IMAGE
    command: [httpd, -f, -h, /run/secrets]
    stop_grace_period: 1s
    secrets: [password]
    ports: ["8080:80"]
    deploy: {update_config: {order: start-first}, placement: {constraints: [node.labels.tier==web]}}
volumes: {data: {}}
secrets: {password: {file: ./password}}
EOF
engine 0 stack deploy --resolve-image never --compose-file "$work/stack.yml" shop
eventually in_task 1 "${engine_nodes[1]}" db sh -c "echo $data >/data/rows"
check_stack "${engine_nodes[@]}"

engine 0 network create --driver overlay --ipv6 private
status=0
report=$(step 1 0) || status=$?
prints "1 obstacle: network private is an overlay network with IPv6" echo "$status $report"
engine 0 network rm private
eventually prints "no obstacles" step 1 0

# Moves to swarmd.
for i in 0 1; do
    mkdir "$work/$i"
    start=$(block 2a "$i")
    nsenter --net="${namespaces[i]}" bash -c "exec $start \"\$@\"" swarmd --state-dir "$work/$i/state" \
        --listen-control-api "$work/$i/control.sock" --engine-addr "${hosts[i]}" >"$work/$i/swarmd.log" 2>&1 &
    pids+=($!)
    eventually prints inactive docker -H "unix://$work/$i/docker.sock" info --format '{{.Swarm.LocalNodeState}}'
    TOKEN=${tokens[i]} step 2b "$i"
    read_node_ids "$i"
    eventually prints ready engine 0 node inspect --format '{{.Status.State}}' "${swarmd_nodes[i]}"
done
eventually prints reachable engine 0 node inspect --format '{{.ManagerStatus.Reachability}}' "${swarmd_nodes[0]}"
tasks=$(engine 0 ps --quiet && engine 1 ps --quiet)
step 3 0
eventually prints true cluster node inspect --format '{{.ManagerStatus.Leader}}' "${swarmd_nodes[0]}"
eventually prints false engine 0 info --format '{{.Swarm.ControlAvailable}}'
eventually prints $'Ready\nReady\nReady\nReady' cluster node ls --format '{{.Status}}'
prints "$tasks" echo "$(engine 0 ps --quiet && engine 1 ps --quiet)"
for i in 1 0; do step 4a 0 "$i"; done
for i in 1 0; do step 4b "$i"; done
for i in 1 0; do step 4c 0 "$i"; done
check_stack "${swarmd_nodes[@]}"
prints "$labels" cluster node inspect --format '{{json .Spec.Labels}}' "${swarmd_nodes[1]}"
for i in 1 0; do
    eventually prints "$secret" published "$i"
    eventually step 4d 0 "$i"
done

# Goes back.
token=$(swarmctl --socket "$work/0/control.sock" cluster join-token -q worker)
for i in 0 1; do step 5a 0 "$i"; done
for i in 0 1; do
    TOKEN=$token step 5b "$i"
    read_node_ids "$i"
done
for i in 0 1; do step 5c 0 "$i"; done
step 5d 0
for i in 1 0; do eventually step 5e "$i"; done
for i in 1 0; do eventually step 5f 0 "$i"; done
check_stack "${engine_nodes[@]}"
prints "$labels" engine 0 node inspect --format '{{json .Spec.Labels}}' "${engine_nodes[1]}"
eventually prints $'Ready\nReady' engine 0 node ls --format '{{.Status}}'

# Every code block of the guide has run.
prints "$(($(grep -c '^ *```' "$guide") / 2))" grep -c . <(sort -u "$work/steps")
echo "passed in ${SECONDS}s"
