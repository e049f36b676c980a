# shellcheck shell=bash
# The hooks `pre_start`, `post_start` and `pre_stop`. They leave their traces in a volume.

# `write_hooks KIND SCRIPT...` writes the service `app`, to which a case can append.
write_hooks() {
    local script
    write compose.yaml <<'END'
volumes: {notes: {}}
services:
  app:
    image: $IMAGE
    command: sh -c 'cat /notes/trace; exec idle'
    volumes: ["notes:/notes"]
END
    {
        echo "    $1:"
        for script in "${@:2}"; do
            echo "      - command: sh -c 'exec >>/notes/trace; $script'"
            if [[ $1 == pre_start ]]; then
                echo "        image: $IMAGE"
            fi
        done
    } >>compose.yaml
}

write_hooks_of_two_services() {
    write_hooks pre_stop 'echo leaving'
    echo "  other: {image: \$IMAGE, post_start: [{command: touch /tmp/greeted}]}" >>compose.yaml
}

trace_is() {
    at_once gives "$1" volume_file notes trace
}

# TestPostStartHookInError
case_hook_post_start_fails_up() {
    write_hooks post_start 'echo tried; exit 73'
    rejects '\b73\b' up -d
    volume_file notes trace
}

# TestPostStartHookSuccess
case_hook_post_start_runs() {
    write_hooks post_start 'echo arrived'
    compose up -d
    running app
    eventually trace_is arrived
}

# TestPreStopHookSuccess
case_hook_pre_stop_runs() {
    write_hooks pre_stop 'echo leaving'
    compose up -d
    running app
    not volume_file notes trace
    compose stop
    exited app
    trace_is leaving
}

# TestPreStopHookInError
case_hook_pre_stop_fails_down() {
    write_hooks pre_stop 'echo tried; exit 73'
    compose up -d
    running app
    rejects '\b73\b' down -t 0
    eventually trace_is tried
}

# TestPreStopHookSuccessWithPreviousStop
case_hook_pre_stop_of_one_service_runs() {
    write_hooks_of_two_services
    compose up -d
    running app other
    compose stop app
    exited app
    running other
    trace_is leaving
}

# TestPostStartAndPreStopHook
case_hook_kinds_share_a_project() {
    write_hooks_of_two_services
    compose up -d
    running app other
    eventually inside other cat /tmp/greeted
}

# TestPreStartHookSuccess
case_hook_pre_start_prepares_the_service() {
    write_hooks pre_start 'echo prepared'
    in_time 60 compose up -d --wait
    running app
    await_output app prepared
    logs_mention prepared app
}

# TestPreStartHookInError
case_hook_pre_start_fails_up() {
    write_hooks pre_start 'echo tried; exit 73'
    rejects '\b73\b' up -d
    says 'pre[_-]start'
    created app
    trace_is tried
    never_started app
}

# TestPreStartHookBuildInheritance
case_hook_pre_start_uses_the_built_image() {
    write compose.yaml <<'END'
services:
  app:
    build: .
    command: sh -c 'cat /notes/stamp; exec idle'
    volumes: ["notes:/notes"]
    pre_start: [{command: cp /stamp /notes}]
volumes: {notes: {}}
END
    dockerfile . 'RUN echo homemade >/stamp'
    in_time 120 compose up -d --wait
    running app
    await_output app homemade
    logs_mention homemade app
}

# TestPreStartHookIdempotentReUp
case_hook_pre_start_skips_an_unchanged_service() {
    write_hooks pre_start 'echo ran'
    in_time 60 compose up -d --wait
    trace_is ran
    remember app
    in_time 60 compose up -d --wait
    untouched app
    trace_is ran
}

# TestPreStartHookReRunOnSpecChange
case_hook_pre_start_repeats_after_a_change() {
    write_hooks pre_start "echo \$SCHEMA"
    SCHEMA=old in_time 60 compose up -d --wait
    trace_is old
    remember app
    SCHEMA=new in_time 60 compose up -d --wait
    replaced app
    old_containers_removed app
    trace_is 'old new'
}

# TestPreStartHookForceRecreate
case_hook_pre_start_repeats_when_forced() {
    write_hooks pre_start 'echo ran'
    in_time 60 compose up -d --wait
    trace_is ran
    remember app
    in_time 60 compose up -d --force-recreate --wait
    replaced app
    old_containers_removed app
    trace_is 'ran ran'
}

# TestPreStartHookMidSequenceFailure
case_hook_pre_start_ends_at_a_failure() {
    write_hooks pre_start 'echo first' 'exit 73'
    rejects '\b73\b' up -d
    says 'pre_start\[1\]|pre-start-2'
    created app
    trace_is first
    never_started app
}

# TestPreStartHookSequentialOrder
case_hook_pre_start_keeps_its_order() {
    write_hooks pre_start 'sleep 1; echo first' 'echo second'
    in_time 60 compose up -d --wait
    trace_is 'first second'
}

# TestPreStartHookNotReRunOnScaleUp
case_hook_pre_start_skips_added_replicas() {
    write_hooks pre_start 'echo ran'
    in_time 60 compose up -d --wait
    trace_is ran
    in_time 60 compose up -d --scale app=2 --wait
    replicas app 2
    trace_is ran
}

# TestPreStartHookRunsOnceForScaledService
case_hook_pre_start_runs_once_for_all_replicas() {
    write_hooks pre_start 'echo ran'
    echo '    deploy: {replicas: 2}' >>compose.yaml
    in_time 60 compose up -d --wait
    replicas app 2
    trace_is ran
}
