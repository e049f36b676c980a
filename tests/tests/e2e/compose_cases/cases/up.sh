# shellcheck shell=bash
# The commands `up`, `down` and `rm`.

check_the_labels_of_site() {
    local prefix=com.docker.compose
    named site
    numbered site 1
    has_label site $prefix.config-hash
    has_label site $prefix.project.config_files
    has_label site $prefix.project.working_dir
    has_label site $prefix.version
    network_has_label $prefix.network=default
    network_has_label $prefix.project
    network_has_label $prefix.version
    has_label site team=blue
}

# TestLocalComposeUp
case_up_makes_a_project_that_needs_no_files() {
    write compose.yaml <<'END'
services:
  store: {image: $IMAGE, init: true, command: sleep 4321}
  site:
    image: $IMAGE
    ports: ["80"]
    labels: [team=blue]
    healthcheck: {test: [CMD, "true"], interval: 1s}
END
    compose -f compose.yaml --project-name "$PROJECT" up -d
    running site store
    rm compose.yaml
    compose -p "$PROJECT" ps
    mentions site
    service_answers site 'base page'
    gives "${PROJECT}_default" networks

    compose -p "$PROJECT" top
    matches 'UID +PID +PPID +C +STIME +TTY +TIME +CMD'
    mentions 'sleep 4321' httpd
    check_the_labels_of_site

    within 5 healthy site
    compose -p "$PROJECT" ps --format json
    mentions '"Health":"healthy"'
    compose -p "$PROJECT" ps
    matches "^$PROJECT-site-1 .*\(healthy\)"
    compose -p "$PROJECT" images
    mentions site store /base
    matches "^$PROJECT-site-1 +$REGISTRY/base +1 "

    compose --project-name "$PROJECT" down site
    compose --project-name "$PROJECT" ps
    not mentions site
    mentions store
    compose --project-name "$PROJECT" down
    absent site store
    at_once gives '' networks
}

# TestDownComposefileInParentFolder
case_up_finds_the_file_above_the_project_directory() {
    plain_services app
    mkdir -p "outer/$PROJECT"
    mv compose.yaml outer
    compose --project-directory "outer/$PROJECT" up -d
    running app
    compose -p "$PROJECT" down
    absent app
}

# TestInitContainer
case_up_completes_a_dependency_first() {
    write compose.yaml <<'END'
services:
  seed:
    image: $IMAGE
    command: sh -c 'sleep 1; echo planted >/field/crop'
    volumes: ["field:/field"]
  harvest:
    image: $IMAGE
    command: cat /field/crop
    volumes: ["field:/field"]
    depends_on: {seed: {condition: service_completed_successfully}}
volumes: {field: {}}
END
    compose --ansi=never up --menu=false
    matches '^harvest-1 +\| planted'
    eventually logs_mention planted harvest
}

# TestRm
case_rm_removes_running_services() {
    plain_services app other
    compose up -d
    running app other
    compose rm --stop --force app
    absent app
    running other
    compose up -d
    running app
    compose rm --stop --force
    absent app other
}

# TestRemoveOrphaned
case_down_of_one_service_makes_no_orphans() {
    plain_services site queue store
    compose up -d
    running site queue store
    remember queue store
    compose -f compose.yaml down --remove-orphans site
    absent site
    running queue store
    untouched queue store
}

# TestUnnecessaryResources
case_up_ignores_a_missing_network_of_other_services() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE}
  other: {image: $IMAGE, networks: {outside: {ipv4_address: $SUBNET.9}}}
networks:
  outside: {external: true, name: $PROJECT-missing}
END
    rejects "$PROJECT-missing" up -d
    compose up -d app
    running app
}

# TestUpWait
case_up_waits_for_a_job_and_its_dependent() {
    write compose.yaml <<'END'
services:
  seed: {image: $IMAGE, command: "true"}
  app: {image: $IMAGE, depends_on: {seed: {condition: service_completed_successfully}}}
END
    in_time 30 compose up --wait -d
    running app
    completed seed
}

# TestUpWaitTimeout
case_up_fails_after_the_wait_timeout() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, healthcheck: {test: [CMD, "false"], interval: 1s, start_period: 1h}}
END
    in_time 60 rejects 'after 3 ?s' up --wait --wait-timeout 3 -d
    running app
}

# TestLoggingDriver
case_up_replaces_the_collector_of_a_logging_driver() {
    write compose.yaml <<'END'
services:
  collector:
    image: $IMAGE
    ports: ["$PORT:80", "$PORT:80/udp"]
    environment: {TONE: $TONE}
  app:
    image: $IMAGE
    depends_on: {collector: {condition: service_started, restart: true}}
    logging: {driver: fluentd, options: {fluentd-address: "127.0.0.1:$PORT"}}
END
    TONE=warm compose up -d
    running collector app
    remember collector app
    TONE=cold compose up -d
    replaced collector
    old_containers_removed collector
    restarted app
    running app
    no_leftovers app
}

# TestUpContainerNameConflict
case_up_gives_a_container_name_to_one_service() {
    write compose.yaml <<'END'
services:
  left: {image: $IMAGE, container_name: $PROJECT-only, command: "true"}
  right: {image: $IMAGE, container_name: $PROJECT-only, command: "true"}
END
    rejects "$PROJECT-only" up
    compose down
    compose up left
    completed left
    compose down
    absent left
    compose up right
    completed right
}

# TestStartInterval
case_up_checks_health_at_the_start_interval() {
    write compose.yaml <<'END'
services:
  quick:
    image: $IMAGE
    healthcheck: {test: "true", interval: 10m, start_period: 20s, start_interval: 1s}
  faulty:
    image: $IMAGE
    healthcheck: {test: "true", interval: 30s, start_interval: 1s}
END
    rejects start_period up --wait -d faulty
    in_time 30 compose up --wait -d quick
    running quick
    healthy quick
}

# TestIPC
case_up_shares_ipc_namespaces() {
    local namespace=(readlink /proc/self/ns/ipc)
    write compose.yaml <<'END'
services:
  owner: {image: $IMAGE, ipc: shareable}
  guest: {image: $IMAGE, ipc: "service:owner"}
  visitor: {image: $IMAGE, ipc: "container:$PROJECT-outside"}
END
    server run -d --network none --ipc shareable --name "$PROJECT-outside" "$IMAGE"
    compose up -d
    running owner guest visitor
    named owner
    gives shareable inspect owner '{{.HostConfig.IpcMode}}'
    gives "$(inside owner "${namespace[@]}")" inside guest "${namespace[@]}"
    gives "$(server exec "$PROJECT-outside" "${namespace[@]}")" inside visitor "${namespace[@]}"
}

check_that_app_needs_the_container_of_store() {
    compose up -d
    running app store
    remember app store
    compose up --no-deps -d app
    untouched app store
    named store
    server rm --force "$(containers store)"
    rejects store up --no-deps -d app
}

# TestNoDepsVolumeFrom
case_up_without_deps_needs_the_owner_of_volumes() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, volumes_from: [store]}
  store: {image: $IMAGE, volumes: [/files]}
END
    check_that_app_needs_the_container_of_store
}

# TestNoDepsNetworkMode
case_up_without_deps_needs_the_owner_of_the_network() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, command: idle, network_mode: "service:store"}
  store: {image: $IMAGE}
END
    check_that_app_needs_the_container_of_store
}

# TestUpNoDeps
case_up_without_deps_skips_a_linked_service() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, links: [store]}
  store: {image: $IMAGE}
END
    compose up --no-deps -d app
    running app
    absent store
}

# TestRecreateWithNoDeps
case_up_without_deps_recreates_one_service() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, depends_on: {store: {condition: service_healthy}}}
  store: {image: $IMAGE, healthcheck: {test: "true", interval: 1s}}
END
    in_time 60 compose up -d --wait
    running app
    healthy store
    remember app store
    compose up -d --force-recreate --no-deps app
    replaced app
    old_containers_removed app
    untouched store
}

# TestRemoveOrphans
case_up_removes_orphans_if_dotenv_says_so() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE}
  tool: {image: $IMAGE, profiles: [tools], command: "true"}
END
    write .env <<<COMPOSE_REMOVE_ORPHANS=true
    compose run tool
    one_offs_are tool exited
    one_offs_are_labelled tool
    compose up -d
    running app
    absent tool
}

# TestUpServiceUnhealthy
case_up_fails_for_an_unhealthy_dependency() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, depends_on: {store: {condition: service_healthy}}}
  store: {image: $IMAGE, healthcheck: {test: "false", interval: 1s, retries: 3}}
END
    in_time 60 rejects 'store.*unhealthy' up -d
    created app
    never_started app
}

# TestUpWithDependencyExit
case_up_fails_for_a_dependency_that_exits() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, depends_on: {store: {condition: service_healthy}}}
  store: {image: $IMAGE, command: "false", healthcheck: {test: "false", interval: 1h}}
END
    rejects 'store.*exit.*\b1\b' up -d
    created app
    never_started app

    # The dependency of the original has no health check, so a tool may or may not see it running
    # before it exits. The step above takes one side of that race, and this step takes the other.
    compose down
    sed -i 's/, command: .*/}/' compose.yaml
    rejects store up -d
}

# TestUpWithAllResources
case_up_can_create_unused_resources() {
    write compose.yaml <<'END'
networks: {spare: {}}
volumes: {attic: {}}
END
    compose --all-resources up
    network_exists "${PROJECT}_spare"
    server volume inspect "${PROJECT}_attic"
}

# TestUpImageID
case_up_takes_a_bare_image_id() {
    local id
    write compose.yaml <<'END'
services:
  task: {image: $BARE_ID, command: "true"}
END
    id=$(docker image inspect --format '{{.Id}}' "$IMAGE")
    BARE_ID=${id#sha256:} compose up
    eventually completed task
}
