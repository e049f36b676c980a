# shellcheck shell=bash
# The commands `logs`, `ps` and `wait`.

# TestLocalComposeLogs
case_logs_select_services_and_replicas() {
    local first second
    write compose.yaml <<'END'
services:
  clock: {image: $IMAGE, command: echo tick}
  bell: {image: $IMAGE, command: sh -c 'echo ring-$$HOSTNAME', deploy: {replicas: 2}}
END
    compose up -d
    eventually gives 2 count containers bell --filter status=exited
    completed clock
    compose logs
    mentions tick ring-
    compose logs clock
    mentions tick
    not mentions ring-
    compose logs bell clock
    mentions tick ring-

    first=$(server logs "$(replica bell 1 --all)")
    second=$(server logs "$(replica bell 2 --all)")
    compose logs --index 2 bell
    mentions "$second"
    not mentions "$first"
}

# TestLocalComposeLogsFollow
case_logs_follow_new_services_and_replicas() {
    write compose.yaml <<'END'
services:
  clock:
    image: $IMAGE
    init: true
    command: sh -c 'while echo tick-$$HOSTNAME; do sleep 1; done'
  bell: {image: $IMAGE, command: echo dong, deploy: {replicas: 2}}
END
    compose up -d clock
    without_files in_background --project-name "$PROJECT" logs -f
    eventually background_mentions tick-
    compose up -d
    eventually background_mentions dong
    compose up -d --scale clock=2 clock
    replicas clock 2
    eventually background_mentions "tick-$(server exec "$(replica clock 2)" hostname)"
}

# TestPs
case_ps_lists_ports_and_stopped_services() {
    write compose.yaml <<'END'
services:
  site: {image: $IMAGE, ports: ["127.0.0.1:$PORT:80"]}
  store: {image: $IMAGE, expose: ["80", "5000"]}
END
    compose up -d
    running site store
    compose ps
    mentions site store "$PORT"
    compose ps --format json
    mentions site store "$PROJECT"

    without_files compose --project-name "$PROJECT" stop
    compose ps
    not matches 'site|store'
    compose ps --all
    mentions site store
    without_files compose --project-name "$PROJECT" stop
    compose ps store
    fails ps stranger
}

# TestPsHonorsPsFormat
case_ps_takes_its_format_from_the_docker_settings() {
    plain_services site
    write "$DOCKER_CONFIG/config.json" <<<'{"psFormat": "table {{.Name}}"}'
    compose up -d
    running site
    compose ps
    mentions site
    not matches '[^ ] +[^ ]'
}

# The services end on request, so that a busy machine cannot change the order.
start_sleepers() {
    write compose.yaml <<'END'
services:
  early: &sleeper
    image: $IMAGE
    init: true
    command: sh -c 'until test -e /tmp/delay; do sleep 0.2; done; sleep $$(cat /tmp/delay)'
  late: *sleeper
  endless: {image: $IMAGE}
END
    compose up -d
    running early late endless
}

# Compose fails if a service has ended before `wait` begins, so leave time for a busy machine.
seconds_for_wait=15

end_after_seconds() {
    inside "$1" sh -c "echo $2 >/tmp/next; mv /tmp/next /tmp/delay"
}

# TestWaitOnFaster
case_wait_returns_when_its_service_ends() {
    start_sleepers
    end_after_seconds early "$seconds_for_wait"
    compose wait early
    CASE_PATIENCE=1 stopped early
    running late endless
}

# TestWaitOnSlower
case_wait_outlasts_other_services() {
    start_sleepers
    end_after_seconds early 2
    end_after_seconds late "$seconds_for_wait"
    compose wait late
    CASE_PATIENCE=1 stopped late early
    running endless
}

# TestWaitOnInfinity
case_wait_blocks_while_its_service_runs() {
    without_files compose --project-name "$PROJECT" down --timeout=0 --remove-orphans
    start_sleepers
    without_files in_background --project-name "$PROJECT" wait endless
    end_after_seconds early 1
    end_after_seconds late 2
    stopped early late
    settle
    background_goes_on
}

# TestWaitAndDrop
case_wait_can_take_the_project_down() {
    start_sleepers
    end_after_seconds early "$seconds_for_wait"
    compose wait --down-project early
    absent early late endless
}
