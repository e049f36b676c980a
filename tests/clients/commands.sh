#!/usr/bin/env bash
# Runs each subcommand of docker swarm, node, service, stack, secret, config and network, and docker events.
# The same checks pass against two `swarmd --idle` nodes and against two Docker engines, with CLI 20.10 and 28.
#   FIRST, SECOND            DOCKER_HOST values of two nodes without a cluster; both have none at the end
#   FIRST_ADDR, SECOND_ADDR  their IP addresses
#   IMAGE                    a busybox image on both nodes, whose default command runs until SIGTERM
set -Eeuo pipefail
: "${FIRST:?}" "${SECOND:?}" "${FIRST_ADDR:?}" "${SECOND_ADDR:?}" "${IMAGE:?}"

readonly NL=$'\n' TIMEOUT=120 # seconds, for one command and for one condition
work=$(mktemp -d)
last_command='' output='' status=0 follower=''

report_failure() {
    ((BASH_SUBSHELL == 0)) || return 0
    local frame line
    for ((frame = ${#BASH_LINENO[@]} - 2; frame >= 0; frame--)); do
        line=${BASH_LINENO[frame]}
        echo "FAILED at line $line: $(sed -n "${line}s/^ *//p" "$0")"
    done
    echo "last checked command: $last_command${NL}exit status: $status${NL}output:$NL$output"
}
trap 'report_failure >&2' ERR
trap '[[ -z $follower ]] || kill "$follower" || true; rm -rf "$work"' EXIT

first() { timeout "$TIMEOUT" docker -H "$FIRST" "$@"; }
second() { timeout "$TIMEOUT" docker -H "$SECOND" "$@"; }
stdout_of() { "$@" 2>/dev/null; }
sorted() { "$@" | LC_ALL=C sort | paste -sd ' '; }

# Repeats a check until it passes.
eventually() {
    local deadline=$((SECONDS + TIMEOUT))
    until "$@"; do
        ((SECONDS < deadline)) || return 1
        sleep 0.2
    done
}

# Sets `status` and `output` (both streams). Fails only if an update lost the race with a write of the manager.
capture() {
    last_command=$* status=0
    output=$("$@" 2>&1) || status=$?
    [[ $output != *'update out of sequence'* ]]
}

# The checks. `equals` takes the whole output; `prints` and `fails` take an extended regular expression.
succeeds() { eventually capture "$@" && ((status == 0)); }
equals() { succeeds "${@:2}" && [[ $output == "$1" ]]; }
prints() { succeeds "${@:2}" && [[ $output =~ $1 ]]; }
fails() { eventually capture "${@:2}" && ((status != 0)) && [[ $output =~ $1 ]]; }

# has NOUN NAME TEMPLATE VALUE
has() { equals "$4" first "$1" inspect --format "$3" "$2"; }
has_replicas() { equals "$2" first service ls --filter "name=$1" --format '{{.Replicas}}'; }
create_service() { first service create --no-resolve-image --stop-grace-period 1s --update-monitor 1s "$@"; }

# Starts a streaming command on the first node, with its output in $work/stream.
follow() {
    timeout $((2 * TIMEOUT)) docker -H "$FIRST" "$@" >"$work/stream" 2>&1 &
    follower=$!
}
stop_following() { kill "$follower"; wait "$follower" || true; follower=''; }

check_swarm() {
    fails 'This node is not a swarm manager' first node ls
    fails 'This node is not part of a swarm' first swarm leave
    fails 'This node is not part of a swarm' first swarm unlock
    prints "is now a manager.*docker swarm join --token SWMTKN-1-[^ ]+ $FIRST_ADDR:2377" \
        first swarm init --advertise-addr "$FIRST_ADDR" --default-addr-pool 10.200.0.0/16 --task-history-limit 4
    fails 'already part of a swarm' first swarm init --advertise-addr "$FIRST_ADDR"
    local cluster='{{with .Swarm.Cluster}}{{.DefaultAddrPool}} {{json .Spec.Orchestration}}{{end}}' old token
    equals '[10.200.0.0/16] {"TaskHistoryRetentionLimit":4}' first info --format "$cluster"
    equals 'Swarm updated.' first swarm update --task-history-limit 3 --cert-expiry 720h
    equals '[10.200.0.0/16] {"TaskHistoryRetentionLimit":3}' first info --format "$cluster"
    equals 720h0m0s first info --format '{{.Swarm.Cluster.Spec.CAConfig.NodeCertExpiry}}'
    prints '^-----BEGIN CERTIFICATE-----.*-----END CERTIFICATE-----$' first swarm ca
    fails 'no unlock key is set' first swarm unlock-key
    fails 'swarm is not locked' first swarm unlock
    prints 'SWMKEY-1-' first swarm update --autolock
    prints 'Successfully rotated manager unlock key.*SWMKEY-1-' first swarm unlock-key --rotate
    equals 'Swarm updated.' first swarm update --autolock=false

    prints "To add a manager.*--token SWMTKN-1-[^ ]+ $FIRST_ADDR:2377" first swarm join-token manager
    old=$(first swarm join-token --quiet worker)
    prints 'Successfully rotated worker join token' first swarm join-token --rotate worker
    token=$(first swarm join-token --quiet worker)
    [[ $token != "$old" ]]
    local join=(second swarm join --advertise-addr "$SECOND_ADDR" "$FIRST_ADDR:2377" --token)
    fails 'invalid join token' "${join[@]}" nonsense
    equals 'This node joined a swarm as a worker.' "${join[@]}" "$token"
    fails 'already part of a swarm' "${join[@]}" "$token"
    fails 'This node is not a swarm manager' second service ls
    first_id=$(first info --format '{{.Swarm.NodeID}}')
    second_id=$(second info --format '{{.Swarm.NodeID}}')
}

check_node() {
    eventually equals 'Ready Active Ready Active' sorted first node ls --format '{{.Status}} {{.Availability}}'
    equals "$first_id true Leader" first node ls --filter role=manager --format '{{.ID}} {{.Self}} {{.ManagerStatus}}'
    has node self '{{.ID}} {{.ManagerStatus.Addr}}' "$first_id $FIRST_ADDR:2377"
    has node "$second_id" '{{.Spec.Role}} {{.Status.Addr}} {{.Description.Platform.OS}}' "worker $SECOND_ADDR linux"
    succeeds first node update --label-add zone=b --label-add disk=ssd --availability pause "$second_id"
    prints 'zone=b.*Availability:[[:space:]]+Pause' first node inspect --pretty "$second_id"
    succeeds first node update --label-rm disk --availability active "$second_id"
    has node "$second_id" '{{.Spec.Labels}} {{.Spec.Availability}}' 'map[zone:b] active'
    equals "$second_id" first node ls --quiet --filter node.label=zone=b
    fails 'node missing not found|o such node: missing' first node inspect missing
    fails 'attempting to demote the last manager' first node demote "$first_id"
    fails 'must be demoted to worker before removal' first node rm "$first_id"
    fails "is not down and can't be removed" first node rm "$second_id"
}

# Secrets and configs have the same subcommands. Leaves one object named `greeting`.
check_data_object() {
    local noun=$1 id
    echo "hello $noun" >"$work/data"
    id=$(first "$noun" create --label tier=web greeting - <"$work/data")
    prints '^[a-z0-9]{25}$' first "$noun" create spare "$work/data"
    fails "$noun greeting already exists" first "$noun" create greeting "$work/data"
    fails 'invalid name, only 64' first "$noun" create 'bad name' "$work/data"
    equals 'greeting spare' sorted first "$noun" ls --format '{{.Name}}'
    equals "$id" first "$noun" ls --quiet --filter label=tier=web
    has "$noun" "${id:0:12}" '{{.Spec.Name}} {{.Spec.Labels}}' 'greeting map[tier:web]'
    equals spare first "$noun" rm spare
    fails "$noun spare not found|o such $noun: spare" first "$noun" rm spare
}

check_secret() { check_data_object secret; has secret greeting '{{len .Spec.Data}}' 0; }
check_config() { check_data_object config; prints "Data:${NL}hello config" first config inspect --pretty greeting; }

check_service() {
    succeeds first network create --driver overlay back
    prints 'converged' create_service --name web --replicas 2 --network back --publish 8080:80 --env COLOR=red \
        --label tier=web --secret greeting --config source=greeting,target=/greeting --limit-memory 64M \
        --replicas-max-per-node 2 --update-parallelism 0 --rollback-parallelism 0 --rollback-monitor 1s "$IMAGE" \
        sh -c 'trap exit TERM; cat /run/secrets/greeting; cat /greeting >&2; sleep 1000000 & wait'
    equals 'web replicated 2/2 (max 2 per node) *:8080->80/tcp' \
        first service ls --filter label=tier=web --format '{{.Name}} {{.Mode}} {{.Replicas}} {{.Ports}}'
    prints 'Replicas:.2.*COLOR=red.*Memory:.64MiB.*Networks: back.*PublishedPort = 8080' \
        first service inspect --pretty web
    local running=(--filter desired-state=running) env='{{.Spec.TaskTemplate.ContainerSpec.Env}}' task
    equals "web.1 $IMAGE web.2 $IMAGE" sorted first service ps "${running[@]}" --format '{{.Name}} {{.Image}}' web
    fails 'service web already exists' create_service --detach --name web "$IMAGE"
    fails 'name must be valid as a DNS name component' create_service --detach --name 'bad name' "$IMAGE"
    fails "port '8080' is already in use by service 'web'" create_service --detach --publish 8080:80 "$IMAGE"
    fails 'network missing not found|o such network: missing' create_service --detach --network missing "$IMAGE"
    fails 'constraint expected one operator' create_service --detach --constraint zone "$IMAGE"
    fails 'does not have a previous spec' first service rollback web
    fails "secret 'greeting' is in use by the following service: web" first secret rm greeting
    fails "config 'greeting' is in use by the following service: web" first config rm greeting
    fails 'is in use by (service|task)' first network rm back

    eventually prints 'web\.1\.[a-z0-9]+@[^ ]+ +\| hello secret' first service logs web
    eventually prints 'web\.2\.[a-z0-9]+@[^ ]+ +\| hello config' first service logs web
    task=$(first service ps --quiet "${running[@]}" --filter name=web.1 web)
    eventually equals 'hello secret' stdout_of first service logs --raw "$task"
    prints '^[0-9-]+T[0-9:.]+Z hello [a-z]+$' first service logs --raw --timestamps --tail 1 "$task"
    fails 'no such task or service: missing' first service logs missing

    follow service logs --follow web
    prints 'web scaled to 3.*converged' first service scale web=3
    eventually prints 'web\.3\.[^|]+\| hello secret' cat "$work/stream"
    stop_following
    succeeds first service update --env-add COLOR=blue web # The CLI omits "converged" if it polls too late.
    eventually has service web "$env {{.UpdateStatus.State}}" '[COLOR=blue] completed'
    prints 'web\.1 Shutdown' first service ps --format '{{.Name}} {{.DesiredState}}' web
    succeeds first service rollback web
    eventually has service web "$env {{.UpdateStatus.State}}" '[COLOR=red] rollback_completed'
    eventually has_replicas web '3/3 (max 2 per node)'

    succeeds create_service --detach --name agent --mode global "$IMAGE"
    eventually has_replicas agent 2/2
    equals "agent.$second_id" first node ps "${running[@]}" --filter name=agent --format '{{.Name}}' "$second_id"
    fails 'scale can only be used with replicated' first service scale agent=3
    succeeds first service update --detach --constraint-add node.labels.zone==b agent
    eventually has_replicas agent 1/1
    succeeds create_service --detach --name stuck --constraint node.labels.zone==c "$IMAGE"
    eventually prints 'no suitable node \(scheduling constraints' first service ps --no-trunc stuck
    succeeds create_service --detach --name broken --restart-condition none "$IMAGE" false
    eventually prints 'Failed .*task: non-zero exit \(1\)' first service ps --no-trunc broken

    local job=(first service create --no-resolve-image --restart-delay 1s)
    prints 'job complete' "${job[@]}" --name batch --mode replicated-job --replicas 3 --max-concurrent 2 "$IMAGE" true
    eventually has_replicas batch '0/2 (3/3 completed)'
    succeeds "${job[@]}" --detach --name sweep --mode global-job "$IMAGE" true
    eventually has_replicas sweep '0/0 (2/2 completed)'

    equals 'agent batch broken stuck sweep web' sorted first service rm web agent stuck broken batch sweep
    fails 'service web not found|o such service: web' first service rm web
    succeeds first secret rm greeting
    succeeds first config rm greeting
    eventually equals back first network rm back
}

check_network() {
    local summary='{{.Driver}} {{.Scope}} {{.Attachable}} {{range .IPAM.Config}}{{.Subnet}}{{end}}' vip
    succeeds first network create --driver overlay --attachable --subnet 10.201.0.0/24 --label tier=web front
    succeeds first network create --driver overlay --label tier=spare closed
    fails 'network with name front already exists' first network create --driver overlay front
    eventually has network front "$summary" 'overlay swarm true 10.201.0.0/24'
    eventually prints '^overlay swarm false 10\.200\.[0-9]+\.0/24$' first network inspect --format "$summary" closed
    has network ingress '{{.Ingress}}' true
    eventually equals 'closed front ingress' sorted first network ls --filter driver=overlay --format '{{.Name}}'
    equals front first network ls --filter label=tier=web --format '{{.Name}}'
    equals 'host local' first network ls --filter driver=host --format '{{.Name}} {{.Scope}}'

    succeeds create_service --detach --name api --network front --constraint "node.id==$first_id" "$IMAGE"
    eventually has_replicas api 1/1
    vip=$(first service inspect --format '{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}' api)
    local lookup=(busybox nslookup -type=a api.) answer="Address: ${vip%/*}($NL|\$)"
    # The worker has no task on the network, so it learns of the network through this container.
    succeeds second run --detach --name client --network front "$IMAGE"
    eventually prints "$answer" second exec client "${lookup[@]}"
    succeeds second rm --force client
    succeeds first run --detach --name client "$IMAGE"
    fails 'not manually attachable' first network connect closed client
    succeeds first network connect front client
    prints '^10\.201\.0\.' first inspect --format '{{.NetworkSettings.Networks.front.IPAddress}}' client
    eventually prints "$answer" first exec client "${lookup[@]}"
    succeeds first network disconnect front client
    has container client '{{len .NetworkSettings.Networks}}' 1
    succeeds first rm --force client

    equals '' first network prune --force --filter label=tier=web
    succeeds first network prune --force --filter label=tier=spare
    eventually fails 'network closed not found|o such network: closed' first network inspect closed
    succeeds first service rm api
    eventually equals front first network rm front
    eventually equals ingress first network ls --filter driver=overlay --format '{{.Name}}'
}

check_stack() {
    cat >"$work/stack.yml" <<STACK
version: "3.8"
services:
  app: {image: "$IMAGE", secrets: [key], configs: [settings], ports: ["8081:80"], deploy: {replicas: 2}}
  extra: {image: "$IMAGE", deploy: {mode: global}}
secrets: {key: {file: ./data}}
configs: {settings: {file: ./data}}
STACK
    local deploy=(first stack deploy --resolve-image never --compose-file "$work/stack.yml")
    local services=(sorted first stack services --format '{{.Name}} {{.Replicas}}' shop) noun
    if [[ $(first stack --help) == *' config '* ]]; then # CLI 20.10 lacks the subcommand.
        prints 'published: 8081' first stack config --compose-file "$work/stack.yml"
    fi
    prints 'network shop_default.*secret shop_key.*config shop_settings.*Creating service shop_app' "${deploy[@]}" shop
    equals 'shop 2' first stack ls --format '{{.Name}} {{.Services}}'
    eventually equals 'shop_app 2/2 shop_extra 2/2' "${services[@]}"
    prints 'shop_app\.2 Running' first stack ps --format '{{.Name}} {{.CurrentState}}' shop
    sed -i '/extra:/d; s/replicas: 2/replicas: 1/' "$work/stack.yml"
    prints 'Updating service shop_app' "${deploy[@]}" --prune shop
    eventually equals 'shop_app 1/1' "${services[@]}"
    echo changed >"$work/data"
    fails 'only updates to Labels are allowed' "${deploy[@]}" shop
    eventually succeeds first stack rm shop # Docker refuses to remove the network until the tasks are told to stop.
    for noun in service secret config network; do
        eventually equals '' first "$noun" ls --quiet --filter label=com.docker.stack.namespace=shop
    done
    eventually fails 'nothing found in stack: shop' first stack ps shop
}

check_events() {
    local format='{{.Scope}} {{.Type}} {{.Action}} {{.Actor.Attributes.name}}' since=$EPOCHSECONDS
    follow events --since "$since" --filter scope=swarm --format "$format {{json .Actor.Attributes}}"
    succeeds first secret create noted "$work/data"
    succeeds create_service --detach --name noted --replicas 0 "$IMAGE"
    succeeds first service scale --detach noted=1
    eventually prints 'service create noted.*service update noted [^}]*"replicas.new":"1"' cat "$work/stream"
    succeeds first node update --availability drain "$second_id"
    eventually prints 'node update [^}]*"availability.new":"drain"' cat "$work/stream"
    succeeds first service rm noted
    succeeds first secret rm noted
    eventually prints 'service remove noted.*secret remove noted' cat "$work/stream"
    stop_following
    equals "swarm secret create noted${NL}swarm secret remove noted" first events --since "$since" \
        --until $((EPOCHSECONDS + 1)) --filter type=secret --filter secret=noted --format "$format"
}

# Promotes and demotes the second node, then dissolves the cluster.
check_membership() {
    succeeds first swarm update --dispatcher-heartbeat 2s # A node that has left is down after three periods.
    prints 'promoted to a manager' first node promote "$second_id"
    eventually equals 'Leader Reachable' sorted second node ls --format '{{.ManagerStatus}}'
    fails 'participating as a manager.*--force' second swarm leave
    eventually succeeds first node demote "$second_id"
    eventually has node "$second_id" '{{.Spec.Role}} {{json .ManagerStatus}}' 'worker null'
    eventually equals 'active false' second info --format '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'
    eventually equals 'Node left the swarm.' second swarm leave
    eventually has node "$second_id" '{{.Status.State}}' down
    equals "$second_id" first node rm "$second_id"
    equals "$first_id" first node ls --quiet
    fails 'last manager.*--force' first swarm leave
    equals 'Node left the swarm.' first swarm leave --force
    equals inactive first info --format '{{.Swarm.LocalNodeState}}'
    equals inactive second info --format '{{.Swarm.LocalNodeState}}'
}

for subject in swarm node secret config service network stack events membership; do
    "check_$subject"
    echo "ok $subject (${SECONDS}s)"
done
