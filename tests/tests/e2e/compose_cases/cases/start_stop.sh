# shellcheck shell=bash
# The commands `create`, `start`, `stop`, `restart` and `kill`.

# The service ends at its first start, and keeps running at the second.
write_second_try() {
    write compose.yaml <<'END'
services:
  app:
    image: $IMAGE
    command: sh -c 'mkdir /notes/tried || exec idle'
    volumes: ["notes:/notes"]
END
    printf '%s\n' "    profiles: [${1:-}]" 'volumes: {notes: {}}' >>compose.yaml
}

# TestRestart
case_restart_revives_an_ended_service() {
    write_second_try
    compose up -d
    completed app
    compose restart
    running app
}

# TestRestartWithProfiles
case_restart_finds_a_service_of_a_profile() {
    write_second_try tools
    export COMPOSE_PROJECT_NAME=$PROJECT
    compose -f compose.yaml --profile tools up -d
    completed app
    without_files compose restart app
    running app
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
    remember store tied loose
    without_files compose restart store
    restarted store tied
    untouched loose

    remember store tied
    TONE=cold compose -f compose.yaml up -d
    replaced store
    restarted tied
    untouched loose
}

# TestStartStop
case_stop_hides_the_project_until_start() {
    plain_services app other
    compose up -d
    running app other
    compose ls --format json
    mentions "\"$PROJECT\""

    compose stop
    stopped app other
    compose ls --format json
    not mentions "\"$PROJECT\""
    compose ls --all --format json
    mentions "\"$PROJECT\""
    compose start
    running app other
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
    stopped app
    running store
    compose stop
    stopped app store
    compose start app
    running app store
}

# TestStartStopWithOneOffs
case_stop_and_start_leave_one_offs_alone() {
    local one_off state format='{{.State.Status}} {{.State.StartedAt}}'
    plain_services app other
    compose up -d
    remember app other
    compose run -d app idle
    eventually gives 1 count one_offs app
    untouched app other
    one_off=$(one_offs app)
    state=$(server inspect --format "$format" "$one_off")

    compose stop
    stopped app other
    compose start
    running app other
    compose restart
    running app other
    gives "$state" server inspect --format "$format" "$one_off"

    compose down --remove-orphans
    absent app other
    eventually gives '' one_offs app --all
}

# TestStartAlreadyRunning
case_start_accepts_a_running_service() {
    plain_services app other
    compose up -d --wait
    remember app
    compose start app
    untouched app
    compose down --remove-orphans -v -t 0
}

# TestStopAlreadyStopped
case_stop_accepts_a_stopped_service() {
    plain_services app other
    compose up -d --wait
    compose stop app
    compose stop app
    stopped app
    running other
    compose down --remove-orphans -v -t 0
}

# TestStartStopMultipleServices
case_stop_and_start_take_several_services() {
    plain_services app other
    compose up -d --wait
    compose stop app other
    stopped app other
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
    remember site store mail queue
    compose -f parts/compose.yaml stop
    stopped site store
    untouched mail queue
}

# The chosen tests of Compose have none for `kill`.
case_own_kill_ends_a_service_until_start() {
    plain_services app other
    compose up -d
    remember app other
    compose kill app
    stopped app
    untouched other
    gives '' containers app
    compose start app
    running app
}
