# shellcheck shell=bash
# The commands `create`, `start`, `stop`, `restart` and `kill`.

# The program ends at its first start in a container, and keeps running at the second.
write_second_try() {
    write compose.yaml <<'END'
services:
  app: &second-try
    image: $IMAGE
    command: sh -c 'mkdir /tmp/first || { mkdir /tmp/second; exec idle; }'
  tool: {<<: *second-try, profiles: [tools]}
END
}

# TestRestart
case_restart_revives_an_ended_service() {
    write_second_try
    compose up -d
    within 10 exited app
    remember app
    compose restart
    within 10 restarted app
    within 10 inside app test -e /tmp/second
    kept app
}

# TestRestartWithProfiles
case_restart_finds_a_service_of_a_profile() {
    write_second_try
    export COMPOSE_PROJECT_NAME=$PROJECT
    compose -f compose.yaml --profile tools up -d
    started tool
    remember tool
    without_files compose restart tool
    restarted tool
}

# TestRestartWithDependencies
case_restart_reaches_dependents_that_ask_for_it() {
    write compose.yaml <<'END'
services:
  store: {image: $IMAGE, labels: {tone: $TONE}, healthcheck: {test: "true", interval: 1s}}
  tied: {image: $IMAGE, depends_on: {store: {condition: service_healthy, restart: true}}}
  loose: {image: $IMAGE, depends_on: {store: {condition: service_healthy}}}
END
    export COMPOSE_PROJECT_NAME=$PROJECT
    TONE=warm compose -f compose.yaml up -d
    running store tied loose
    remember store tied loose
    without_files compose restart store
    restarted store tied
    healthy store
    kept store
    untouched loose

    remember store tied
    TONE=cold compose -f compose.yaml up -d
    replaced store
    healthy store
    restarted tied
    untouched loose
}

# TestStartStop
case_stop_hides_the_project_until_start() {
    plain_services app other
    compose up -d
    running app other
    compose ls --format json
    matches "\"Name\": ?\"$PROJECT\""

    compose stop
    exited app other
    compose ls --format json
    not matches "\"Name\": ?\"$PROJECT\""
    compose ls --all --format json
    matches "\"Name\": ?\"$PROJECT\""
    remember app other
    compose start
    running app other
    kept app other
}

# TestStartStopWithDependencies
case_start_includes_dependencies_and_stop_does_not() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, depends_on: [store]}
  store: {image: $IMAGE}
END
    compose up -d
    running app store
    compose stop app
    exited app
    running store
    compose stop
    exited app store
    remember app store
    compose start app
    running app store
    kept app store
}

# TestStartStopWithOneOffs
case_stop_and_start_leave_one_offs_alone() {
    local one_off state format='{{.State.Status}} {{.State.StartedAt}}'
    plain_services app other
    compose up -d
    running app other
    remember app other
    compose run -d app idle
    one_offs_are app running
    one_offs_are_labelled app
    untouched app other
    one_off=$(one_offs app)
    state=$(server inspect --format "$format" "$one_off")

    compose stop
    exited app other
    gives "$state" server inspect --format "$format" "$one_off"
    compose start
    running app other
    no_leftovers app other
    gives "$state" server inspect --format "$format" "$one_off"
    remember app other
    compose restart
    running app other
    kept app other
    gives "$state" server inspect --format "$format" "$one_off"

    compose down --remove-orphans
    absent app other
}

# TestStartAlreadyRunning
case_start_accepts_a_running_service() {
    plain_services app other
    compose up -d --wait
    remember app
    compose start app
    gives '' output
    untouched app
    compose down --remove-orphans -v -t 0
}

# TestStopAlreadyStopped
case_stop_accepts_a_stopped_service() {
    plain_services app other
    compose up -d --wait
    compose stop app
    compose stop app
    exited app
    running other
    compose down --remove-orphans -v -t 0
}

# TestStartStopMultipleServices
case_stop_and_start_take_several_services() {
    plain_services app other
    compose up -d --wait
    compose stop app other
    exited app other
    compose start app other
    running app other
    compose down --remove-orphans -v -t 0
}

# TestStartSingleServiceAndDependency
case_start_runs_a_created_chain() {
    write compose.yaml <<'END'
services:
  site: {image: $IMAGE, depends_on: [api]}
  api: {image: $IMAGE, depends_on: [store]}
  store: {image: $IMAGE}
  mail: {image: $IMAGE, depends_on: [queue]}
  queue: {image: $IMAGE}
END
    compose create site
    created site api store
    absent mail queue
    settle
    never_started site
    never_started api
    never_started store
    compose start site
    running site api store
    absent mail queue
}

# TestStartStopMultipleFiles
case_stop_keeps_the_services_of_another_file() {
    export COMPOSE_PROJECT_NAME=$PROJECT
    mkdir parts
    plain_services mail queue
    mv compose.yaml parts/mail.yaml
    plain_services site store
    mv compose.yaml parts

    compose -f parts/compose.yaml up -d
    compose -f parts/mail.yaml up -d
    running site store mail queue
    remember mail queue
    compose -f parts/compose.yaml stop
    exited site store
    running mail queue
    untouched mail queue
}

# The chosen tests of Compose have none for `kill`.
case_own_kill_ends_a_service_until_start() {
    plain_services app other
    compose up -d
    eventually running app other
    remember app other
    compose kill app
    eventually exited app
    untouched other
    gives '' containers app
    compose start app
    eventually running app
}
