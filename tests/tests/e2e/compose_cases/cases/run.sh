# shellcheck shell=bash
# The commands `run`, `exec` and `cp`.

# TestComposeRun
case_run_uses_the_files() {
    local earlier
    write compose.yaml <<'END'
services:
  task: {image: $IMAGE, command: echo usual, depends_on: [store]}
  store: {image: $IMAGE}
  site: {image: $IMAGE}
END
    compose run task
    prints usual
    not says orphan
    running store
    one_offs_are task exited
    one_offs_are_labelled task
    absent site
    compose run task echo second
    prints second
    says orphan

    export COMPOSE_IGNORE_ORPHANS=True
    compose run task echo third
    prints third
    not says orphan
    earlier=$(one_offs task --all | xargs)
    compose run --rm task echo fourth
    prints fourth
    at_once gives "$earlier" one_offs task --all
    one_offs_are task exited exited exited

    compose run --volumes "$PWD:/project" task sh -c 'ls /project'
    prints compose.yaml
    write tone.env <<<TONE=warm
    compose run --env-from-file "$PWD/tone.env" site env
    prints TONE=warm
    compose run --env TONE=cold site env
    prints TONE=cold
}

a_run_of_site_publishes() {
    [[ $(one_offs site --format '{{.Ports}}') == *":$1->80/tcp"* ]]
}

# TestComposeRunPorts
case_run_publishes_ports_only_on_request() {
    write compose.yaml <<'END'
services:
  site: {image: $IMAGE, ports: ["$PORT:80"]}
END
    compose run --publish $((PORT + 1)):80 -d site serve
    a_run_of_site_publishes $((PORT + 1))
    not a_run_of_site_publishes "$PORT"
    one_offs_are_labelled site
    compose run --service-ports -d site serve
    a_run_of_site_publishes "$PORT"

    eventually answers $((PORT + 1)) 'base page'
    eventually answers "$PORT" 'base page'
}

# TestComposeRunDeps
case_run_starts_only_its_dependencies() {
    write compose.yaml <<'END'
services:
  import: {image: $IMAGE, command: echo imported, depends_on: [setup]}
  export: {image: $IMAGE, command: echo exported, depends_on: [setup]}
  setup: {image: $IMAGE, command: "true"}
END
    compose run import
    prints imported
    started setup
    absent export

    eventually completed setup
    remember setup
    COMPOSE_IGNORE_ORPHANS=True compose run --no-deps import
    kept setup
    not restarted setup
    absent export
}

write_optional_dependency() {
    write compose.yaml <<'END'
services:
  task:
    image: $IMAGE
    command: echo finished
    depends_on: {cache: {condition: service_healthy, required: false}}
  cache: {image: $IMAGE, profiles: [fast]}
END
}

# TestComposeRunNotRequiredDeps
case_run_skips_an_optional_dependency() {
    write_optional_dependency
    compose run task
    prints finished
    absent cache
}

# TestUpWithDependencyNotRequired
case_up_goes_on_without_an_optional_dependency() {
    write_optional_dependency
    compose --profile fast up -d
    started task
    says '(optional|warning).*cache'
    eventually completed task
}

# TestComposeRunBuild
case_run_builds_from_a_service_context() {
    write compose.yaml <<'END'
services:
  runtime: {build: {dockerfile_inline: FROM $IMAGE}}
  task:
    build: {dockerfile_inline: FROM runtime, additional_contexts: {runtime: "service:runtime"}}
END
    compose run task echo finished
    prints finished
}

# BuildKit reports each image that it names, even if all steps were cached.
built_once() {
    local service
    for service; do
        gives 1 count grep -hE "naming to .*$PROJECT-$service.* done" "$SCRATCH"/{stdout,stderr} ||
            return
    done
}

# TestRunBuildOnceDependency
case_run_builds_a_dependency() {
    write compose.yaml <<'END'
services:
  store:
    pull_policy: build
    build: {dockerfile_inline: "FROM $IMAGE\nRUN touch /store /$PROJECT"}
  task: {image: $IMAGE, command: echo finished, depends_on: [store]}
END
    compose --verbose run --build --rm task
    built_once store
    prints finished
    inside store cat /store
}

# TestRunBuildOnceNestedDependencies
case_run_builds_a_chain_of_dependencies() {
    write compose.yaml <<'END'
services:
  store:
    pull_policy: build
    build: {dockerfile_inline: "FROM $IMAGE\nRUN touch /store /$PROJECT"}
  queue:
    pull_policy: build
    build: {dockerfile_inline: "FROM $IMAGE\nRUN touch /queue /$PROJECT"}
    depends_on: [store]
  task:
    pull_policy: build
    build: {dockerfile_inline: "FROM $IMAGE\nRUN touch /$PROJECT\nCMD echo finished"}
    depends_on: [queue]
END
    compose --verbose run --build --rm task
    built_once store queue task
    prints finished
    inside store cat /store
    inside queue cat /queue
}

# TestRunBuildOnceNoDeps
case_run_builds_its_service() {
    write compose.yaml <<'END'
services:
  task:
    pull_policy: build
    build: {dockerfile_inline: "FROM $IMAGE\nRUN touch /$PROJECT\nCMD echo finished"}
END
    compose run --build --rm task
    built_once task
    prints finished
}

# TestComposeRunRmStopSignal
case_run_removes_a_detached_container_that_stops() {
    plain_services site
    compose --project-name "$PROJECT" -f compose.yaml run --rm -d site
    one_offs_are site running
    not gives '' server ps --quiet --filter "name=$PROJECT-site"
    server stop "$(one_offs site)"
    within 10 gives '' one_offs site --all
}

# TestComposeRunPipedInput
case_run_reads_a_pipe_without_a_terminal() {
    write compose.yaml <<'END'
services:
  copy: {image: $IMAGE, command: cat}
  probe: {image: $IMAGE, command: sh -c 'test -t 0 || echo pipe'}
END
    compose run --rm copy < <(echo letter)
    prints letter
    compose run --rm probe < <(echo)
    prints pipe
    rejects terminal run --rm --tty copy < <(echo letter)
    rejects terminal run --rm --no-tty=false copy < <(echo letter)
}

# TestLocalComposeExec
case_exec_passes_exit_codes_and_variables() {
    plain_services app other
    compose up -d
    running app
    compose exec app true
    exits_with 1 exec app false
    TONE=warm compose exec -e TONE app env
    prints TONE=warm
    compose exec -e TONE app env
    not mentions TONE=
}

# TestLocalComposeExecOneOff
case_exec_reaches_a_one_off() {
    plain_services app other
    compose run -d app idle
    one_offs_are app running
    one_offs_are_labelled app
    compose exec -e TONE app env
    not mentions TONE=
    rejects app exec --index 1 -e TONE app env
}

# TestExec
case_exec_prefers_a_replica_to_a_one_off() {
    plain_services app
    compose run -d app idle
    one_offs_are app running
    one_offs_are_labelled app
    rejects app exec --index=1 app ps
    compose exec app ps
    mentions idle

    compose up -d
    running app
    compose exec app ps
    mentions serve
}

# TestCopy
case_cp_copies_in_both_directions() {
    plain_services app
    write note <<<loose
    write album/note <<<filed
    compose up --scale app=5 -d
    replicas app 5

    compose cp "$PWD/note" app:/tmp/all
    named app 3
    gives loose server exec "$(replica app 1)" cat /tmp/all
    gives loose server exec "$(replica app 3)" cat /tmp/all
    compose cp --index=3 "$PWD/note" app:/tmp/one
    gives loose server exec "$(replica app 3)" cat /tmp/one
    server exec "$(replica app 2)" test ! -e /tmp/one

    compose cp app:/tmp/all "$PWD/all"
    gives loose cat all
    compose cp --index=3 app:/tmp/one "$PWD/one"
    gives loose cat one

    compose cp "$PWD/album" app:/tmp
    gives filed server exec "$(replica app 1)" cat /tmp/album/note
    compose cp app:/tmp/album "$PWD/returned"
    gives filed cat returned/note
}
