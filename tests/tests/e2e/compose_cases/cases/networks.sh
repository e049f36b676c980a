# shellcheck shell=bash
# Networks and ports.

# TestNetworks
case_networks_connect_tiers_until_down() {
    write tiers.yaml <<'END'
services:
  site: {image: $IMAGE, ports: ["80"], networks: [front]}
  api: {image: $IMAGE, ports: ["80"], networks: [front, back]}
  store: {image: $IMAGE, networks: [back, spare, similar]}
  sidecar: {image: $IMAGE, command: idle, network_mode: "service:store"}
networks:
  front: {name: $PROJECT-public}
  back: {}
  spare: {name: $PROJECT-spare}
  similar: {name: $PROJECT-spare-2}
END
    export COMPOSE_PROJECT_NAME=$PROJECT COMPOSE_FILE=tiers.yaml
    compose down -t0 -v
    compose up -d
    running site api store sidecar
    compose ps
    mentions site

    service_answers site 'base page'
    eventually gives 'base page' inside site wget -qO- api
    eventually gives 'base page' inside api wget -qO- store
    server network inspect "${PROJECT}_back" "$PROJECT-public"
    compose port api 80
    matches '^0\.0\.0\.0:[0-9]+$'

    compose down -t0 -v
    at_once gives '' networks
}

# TestNetworkAliases
case_network_aliases_and_links_resolve() {
    write compose.yaml <<'END'
services:
  client: {image: $IMAGE, command: idle, links: ["site:linked"]}
  site: {image: $IMAGE, networks: {default: {aliases: [nickname]}}}
END
    compose up -d
    running client site
    await_server site
    compose exec -T client wget -qO- nickname
    prints 'base page'
    compose exec -T client wget -qO- linked
    prints 'base page'
}

# TestNetworkLinks
case_network_links_resolve_on_the_default_bridge() {
    write compose.yaml <<'END'
services:
  client: {image: $IMAGE, command: idle, network_mode: bridge, links: [site]}
  site: {image: $IMAGE, network_mode: bridge}
END
    compose up -d
    running client site
    await_server site
    compose exec -T client wget -qO- site
    prints 'base page'
}

# `endpoint SERVICE FIELD` prints a setting of the container in the default network.
endpoint() {
    inspect "$1" "{{(index .NetworkSettings.Networks \"${PROJECT}_default\").$2}}"
}

# TestIPAMConfig
case_network_gives_a_fixed_address() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, networks: {default: {ipv4_address: $SUBNET.77}}}
networks:
  default: {ipam: {config: [{subnet: $SUBNET.0/24}]}}
END
    compose up -d
    running app
    named app
    gives "$SUBNET.77" endpoint app IPAMConfig.IPv4Address
    inside app ip address | grep -F " $SUBNET.77/"
}

# TestNetworkModes
case_network_owner_starts_for_a_run() {
    write compose.yaml <<'END'
services:
  sidecar: {image: $IMAGE, network_mode: "service:store"}
  store: {image: $IMAGE}
END
    compose run -T sidecar echo joined
    prints joined
    running store
}

# TestNetworkConfigChanged
case_network_takes_a_new_subnet() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, networks: [back]}
networks:
  back: {ipam: {config: [{subnet: $SUBNET.0/24}]}}
END
    compose up -d
    running app
    remember app
    compose exec app hostname -i
    mentions "$SUBNET."

    SUBNET=$OTHER_SUBNET compose up -d
    running app
    kept app
    compose exec app hostname -i
    mentions "$OTHER_SUBNET."
}

# TestMacAddress
case_network_gives_a_fixed_mac_address() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, mac_address: "02:11:22:33:44:55"}
END
    compose up -d
    running app
    named app
    gives 02:11:22:33:44:55 endpoint app MacAddress
    inside app ip link | grep 02:11:22:33:44:55
}

# TestInterfaceName
case_network_names_its_interface() {
    write compose.yaml <<'END'
services:
  show: {image: $IMAGE, command: ls /sys/class/net, networks: {default: {interface_name: lan}}}
END
    compose run show
    prints lan
}

# TestNetworkRecreate
case_network_takes_new_labels() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, networks: [back]}
networks:
  back: {labels: [tone=$TONE]}
END
    TONE=warm compose up -d
    running app
    remember app
    TONE=cold compose --progress=plain up -d
    restarted app
    running app
}

# TestPortRange
case_port_range_serves_replicas() {
    write compose.yaml <<'END'
services:
  pool: {image: $IMAGE, scale: 5, ports: ["$PORT-$LAST_PORT:80"]}
  left: {image: $IMAGE, ports: [80]}
  right: {image: $IMAGE, ports: [80]}
END
    LAST_PORT=$((PORT + 9)) compose up -d
    replicas pool 5
    running left right
}

# TestExposeRange
case_port_range_can_be_exposed() {
    write compose.yaml <<'END'
services:
  task: {image: $IMAGE, command: "true", expose: [7000-7002]}
END
    compose up
    eventually completed task
}
