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
    within 10 gives 2 count containers bell --filter status=exited
    await_output clock tick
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
    mentions bell-2
    not mentions bell-1
}

second_clock_is_followed() {
    local hostname
    hostname=$(server exec "$(replica clock 2)" hostname) && background_mentions "tick-$hostname"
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
    # The original allows a single second for each of the first two lines, so the containers must
    # have started when `up` returns.
    compose up -d clock
    running clock
    without_files in_background --project-name "$PROJECT" logs -f
    within 1 background_mentions tick-
    mentions 'clock-1 '
    compose up -d
    started bell
    within 1 background_mentions dong

    compose up -d --scale clock=2 clock
    within 20 second_clock_is_followed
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
    gives 3 count output
    mentions site store "$PORT"
    matches "^$PROJECT-site-1 .* 127.0.0.1:$PORT->80/tcp"
    matches "^$PROJECT-store-1 .* 80/tcp, 5000/tcp"
    compose ps --format json
    mentions site store "$PROJECT"
    mentions "\"Name\":\"$PROJECT-site-1\"" "\"Project\":\"$PROJECT\""
    mentions "{\"URL\":\"127.0.0.1\",\"TargetPort\":80,\"PublishedPort\":$PORT,\"Protocol\":\"tcp\"}"
    mentions '{"URL":"","TargetPort":5000,"PublishedPort":0,"Protocol":"tcp"}'

    without_files compose --project-name "$PROJECT" stop
    compose ps
    not matches 'site|store'
    gives 1 count output
    compose ps --all
    mentions site store
    gives 3 count output
    without_files compose --project-name "$PROJECT" stop
    compose ps store
    rejects stranger ps stranger
}

# TestPsHonorsPsFormat
case_ps_takes_its_format_from_the_docker_settings() {
    plain_services site
    write "$DOCKER_CONFIG/config.json" <<<'{"psFormat": "table {{.Name}}"}'
    compose up -d
    within 10 running site
    compose ps
    mentions site
    says NAME
    not matches '[^ ] +[^ ]'
}

# The services end on request, so that a busy machine cannot change the order.
write_sleepers() {
    write compose.yaml <<'END'
services:
  early: &sleeper
    image: $IMAGE
    init: true
    command: sh -c 'until test -e /tmp/delay; do sleep 0.2; done; sleep $$(cat /tmp/delay)'
  late: *sleeper
  endless: {image: $IMAGE}
END
}

# Compose fails if a service has ended before `wait` begins, so leave time for a busy machine.
seconds_for_wait=15

# `end_after_seconds SERVICE SECONDS` first waits for the start. The cases call it in the
# background, so that `wait` follows `up` at once.
end_after_seconds() {
    eventually running "$1" endless
    inside "$1" sh -c "echo $2 >/tmp/next; mv /tmp/next /tmp/delay"
}

# TestWaitOnFaster
case_wait_returns_when_its_service_ends() {
    write_sleepers
    compose up -d
    end_after_seconds early "$seconds_for_wait" &
    compose wait early
    exited early
    running endless
    eventually running late
}

# TestWaitOnSlower
case_wait_outlasts_other_services() {
    write_sleepers
    compose up -d
    {
        end_after_seconds early 2
        end_after_seconds late "$seconds_for_wait"
    } &
    compose wait late
    exited early late
    running endless
}

# TestWaitOnInfinity
case_wait_blocks_while_its_service_runs() {
    without_files compose --project-name "$PROJECT" down --timeout=0 --remove-orphans
    write_sleepers
    compose up -d
    without_files in_background --project-name "$PROJECT" wait endless
    end_after_seconds early 2
    end_after_seconds late 5
    eventually exited early late
    settle
    background_goes_on
}

# TestWaitAndDrop
case_wait_can_take_the_project_down() {
    write_sleepers
    compose up -d
    end_after_seconds early "$seconds_for_wait" &
    compose wait --down-project early
    absent early late endless
}
