# shellcheck shell=bash
# Behaviours that the suite of Compose does not test. The names of those that only swarmctl has
# begin with `own_cluster`, and have no control.

write_database() {
    write compose.yaml <<'END'
services:
  db: {image: $IMAGE, volumes: ["files:/files"], environment: [TONE]}
volumes: {files: }
END
}

case_own_run_has_new_settings_and_leaves_the_service_alone() {
    write_database
    TONE=warm compose up -d
    eventually running db
    remember db
    TONE=cold compose run --rm -u 7 -w /www db sh -c "echo \$TONE \$(id -u) \$PWD"
    gives 'cold 7 /www' output
    untouched db
}

case_own_run_before_up_prepares_the_data() {
    write_database
    compose run --rm --entrypoint 'sh -c' db 'echo migrated >/files/state'
    never_started db
    compose up -d
    eventually running db
    gives migrated inside db cat /files/state
}

case_own_detached_run_of_a_missing_program_fails() {
    plain_services app
    fails run -d app no-such-program
}

case_own_stopped_service_keeps_its_logs() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, command: sh -c 'echo awake; sleep 1000', stop_grace_period: 10m}
END
    compose up -d
    eventually logs_mention awake
    compose stop -t 0
    logs_mention awake -n 5 app
    compose ps --services --status exited
    prints app
}

case_own_restart_shows_edited_files_but_no_other_change() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, volumes: ["./app.conf:/app.conf:ro", "./site:/site"], environment: [TONE]}
END
    write app.conf <<<old
    write site/page <<<old
    TONE=warm compose up -d
    eventually running app
    write app.conf <<<new
    write site/page <<<new
    TONE=cold compose restart
    gives 'new new warm' inside app sh -c "cat /app.conf /site/page; echo \$TONE"
}

case_own_wait_returns_the_code_of_the_new_container() {
    write compose.yaml <<'END'
services:
  test: {image: $IMAGE, command: sh -c 'sleep 3; exit $CODE'}
END
    CODE=0 compose up -d
    exits_with 0 wait test
    CODE=3 compose up -d
    exits_with 3 wait test
}

case_own_kill_can_send_another_signal() {
    write compose.yaml <<'END'
services:
  app:
    image: $IMAGE
    command: sh -c 'trap "echo reloaded" HUP; echo awake; while sleep 0.2; do true; done'
    stop_signal: SIGKILL
END
    compose up -d
    eventually logs_mention awake
    compose kill -s HUP app
    eventually logs_mention reloaded
}

case_own_listings_name_the_parts_of_the_project() {
    write_database
    compose up -d
    eventually running db
    compose volumes -q
    prints "${PROJECT}_files"
    compose stats --no-stream
    mentions db
}

case_own_hook_runs_after_the_old_server_has_stopped() {
    write compose.yaml <<'END'
services:
  db:
    image: $IMAGE
    command: sh -c 'trap "sleep 2; rm /files/lock; exit" TERM; touch /files/lock; idle & wait'
    environment: [TONE]
    volumes: ["files:/files"]
    pre_start: [{command: test ! -e /files/lock}]
volumes: {files: }
END
    TONE=warm compose up -d
    eventually inside db test -e /files/lock
    remember db
    TONE=cold compose up -d
    eventually replaced db
}

# The old container ignores SIGTERM, so the new one cannot start within the grace period. That shows
# without a race whether `up -d` waits.
case_own_detached_up_waits_for_the_start() {
    write compose.yaml <<'END'
services:
  db:
    image: $IMAGE
    command: sleep 1000
    stop_grace_period: 30s
    environment: [TONE]
    volumes: ["files:/files"]
volumes: {files: }
END
    TONE=warm compose up -d --wait
    remember db
    TONE=cold compose up -d
    replaced db
}

case_own_cluster_starts_no_second_server() {
    write_database
    compose run -d db
    fails run -d db
    compose up -d
    settle
    never_started db

    server stop "$(one_offs db)"
    eventually running db
    fails run db
    sed -i 's/db:/renamed:/' compose.yaml
    fails create
}

case_own_cluster_gives_a_run_the_edits_of_a_sent_folder() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, volumes: ["./site:/site"]}
END
    write site/page <<<old
    compose up -d --send-files
    eventually running app
    compose run --rm app true
    write site/page <<<new
    remember app
    compose run --rm app cat /site/page
    gives new output
    untouched app
}

case_own_cluster_keeps_protected_data_from_a_run() {
    write_database
    echo 'x-swarm: {protect: True}' >>compose.yaml
    compose up -d
    eventually running db
    sed -i 's/files:/other:/' compose.yaml
    fails run --rm db true
}

case_own_cluster_rolls_back_past_a_run() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, environment: [TONE], x-swarm: {singleton: False}}
  tool: {image: $IMAGE, profiles: [tools]}
END
    TONE=warm compose up
    TONE=cold compose up
    compose run --rm tool true
    compose stack rollback "$PROJECT"
    eventually gives warm inside app sh -c "echo \$TONE"
}

case_own_cluster_removes_the_volume_of_a_stopped_service() {
    write_database
    write compose.override.yaml <<<"services: {db: {container_name: $PROJECT-db}}"
    compose up -d
    eventually running db
    compose stop
    compose volume rm --node "$("$CASE_PROGRAM" node ls -q)" "${PROJECT}_files"
    not server volume inspect "${PROJECT}_files"
}

case_own_cluster_holds_a_deployer_to_its_role() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, post_start: [{command: "true", privileged: $PRIVILEGED}]}
END
    compose cluster operator create "$PROJECT" --role deployer --all-projects --output key
    unset SWARM_SOCKET
    export SWARM_CONTEXT=$PWD/key PRIVILEGED=false

    compose run --rm app true
    fails run --rm --cap-add SYS_TIME app true
    PRIVILEGED=true fails up
    compose up
}
