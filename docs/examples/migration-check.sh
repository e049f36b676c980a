#!/bin/bash
# Lists what keeps a Docker swarm from moving to swarmd (docs/guides/migration.md). It changes nothing.
# Run it against an engine that is a manager. Exits with 1 if there is an obstacle, and with 2 if the check fails.
# shellcheck disable=SC2016 # The variables in single quotes belong to Go templates.
set -euo pipefail

# Applies a template to every object of a kind. Further arguments go to `docker KIND ls`.
inspect() {
    local kind=$1 template=$2 ids
    shift 2
    ids=$(docker "$kind" ls --quiet "$@") || return
    [[ -z $ids ]] || xargs docker "$kind" inspect --format "$template" <<<"$ids"
}

cluster='{{with .Swarm.Cluster}}
{{if .RootRotationInProgress}}obstacle: the root certificate is being rotated{{end}}
{{end}}'

node='{{$node := printf "node %s (%s)" .Description.Hostname .ID}}
{{if eq .Description.Platform.OS "windows"}}obstacle: {{$node}} runs Windows{{end}}
{{if ne (print .Status.State) "ready"}}obstacle: {{$node}} is {{.Status.State}}{{end}}
{{with .ManagerStatus}}{{if ne (print .Reachability) "reachable"}}obstacle: {{$node}} is an unreachable manager
{{end}}{{end}}'

network='{{$network := printf "network %s" .Name}}
{{range $key, $_ := .Options}}{{if eq $key "encrypted"}}warning: {{$network}} is encrypted: swarmd needs WireGuard and UDP port 4790{{end}}{{end}}
{{if and .EnableIPv6 (eq .Driver "overlay" "")}}obstacle: {{$network}} is an overlay network with IPv6{{end}}
{{if not (eq .Driver "overlay" "bridge" "host" "macvlan" "ipvlan" "null" "")}}
obstacle: {{$network}} needs the network plugin {{.Driver}}{{end}}
{{if not (eq .IPAM.Driver "default" "")}}obstacle: {{$network}} needs the IPAM plugin {{.IPAM.Driver}}{{end}}
{{if .Attachable}}warning: {{$network}} is attachable: containers that no service has started do not move{{end}}'

secret='{{if .Spec.Driver}}obstacle: secret {{.Spec.Name}} has the driver {{.Spec.Driver.Name}}{{end}}'

service='{{$service := printf "service %s" .Spec.Name}}{{$is_placed := .Spec.Mode.Global}}
{{with .Spec.TaskTemplate.Placement}}{{range .Constraints}}{{$is_placed = true}}
{{$key := index (split (index (split (join (split (lower .) " ") "") "=") 0) "!") 0}}
{{if eq $key "node.id"}}obstacle: {{$service}} has the constraint {{.}}, and node IDs change{{end}}
{{if eq $key "node.role"}}warning: {{$service}} has the constraint {{.}}, and engines become workers{{end}}
{{end}}{{end}}
{{with .Spec.TaskTemplate.ContainerSpec}}
{{with .Privileges}}{{if .CredentialSpec}}obstacle: {{$service}} has a credential spec{{end}}{{end}}
{{range .Mounts}}
{{if gt (len (split .Source ".Node.ID")) 1}}obstacle: {{$service}} mounts {{.Source}}, and node IDs change{{end}}
{{if eq (print .Type) "cluster"}}obstacle: {{$service}} mounts the cluster volume {{.Source}}{{end}}
{{if and (eq (print .Type) "volume") .Source (not $is_placed)}}
warning: {{$service}} has no constraint, and may start on a machine without the data of volume {{.Source}}{{end}}
{{end}}{{end}}'

if ! findings=$(
    inspect node "$node" &&
        docker info --format "$cluster" &&
        inspect network "$network" --filter scope=swarm &&
        inspect secret "$secret" &&
        inspect service "$service" &&
        inspect service 'obstacle: service {{.Spec.Name}} installs a plugin' --filter runtime=plugin
); then
    echo "cannot check the swarm: docker failed" >&2
    exit 2
fi

grep . <<<"$findings" || true
if grep -q '^obstacle: ' <<<"$findings"; then
    exit 1
fi
echo "no obstacles"
