//! Tests of all flags: the field that each one changes, and the errors for wrong values and
//! combinations.

use std::fs;

use prost_reflect::{DescriptorPool, MessageDescriptor};
use protocol::wire::{
    ConfigReference, ContainerSpec, RuntimeTarget, ServiceSpec, UpdateConfig, config_reference,
    privileges::credential_spec::Source, update_config::FailureAction,
};
use serde_json::{Value, json};

use super::{changes::flags, security::set_credentials};
use crate::{
    output,
    service::tests::{created, update, updated},
};

/// Flags of a new service, the path of the field that they change, and its value.
const FIELDS: &[(&str, &str, &str)] = &[
    ("--label a=b", "annotations/labels", r#"{"a":"b"}"#),
    ("--mode global", "global", "{}"),
    ("--mode global-job", "global_job", "{}"),
    ("--mode replicated-job", "replicated_job/total_completions", "1"),
    ("--mode replicated-job --max-concurrent 3", "replicated_job/total_completions", "3"),
    ("--mode replicated-job --replicas 5", "replicated_job/max_concurrent", "5"),
    ("--mode replicated-job --total-completions 5", "replicated_job/total_completions", "5"),
    ("--replicas 5", "replicated/replicas", "5"),
    ("--replicas-max-per-node 2", "task/placement/max_replicas", "2"),
    ("--ports http:80", "endpoint/ports/0/publish_mode", r#""HOST""#),
    ("--publish 81:80", "endpoint/ports/0/published_port", "81"),
    ("--publish 81-82:80-81", "endpoint/ports/1/target_port", "81"),
    ("--ports http:80 --publish 81:81", "endpoint/ports/1/published_port", "81"),
    ("--endpoint-mode dnsrr", "endpoint/mode", r#""DNSRR""#),
    ("--command a,b", "task/container/command", r#"["a","b"]"#),
    ("--entrypoint a", "task/container/command", r#"["a"]"#),
    ("--args a,b", "task/container/args", r#"["a","b"]"#),
    ("--env A=1,B=2", "task/container/env", r#"["A=1","B=2"]"#),
    ("--hostname a", "task/container/hostname", r#""a""#),
    ("--workdir /a", "task/container/dir", r#""/a""#),
    ("--user a:b", "task/container/user", r#""a:b""#),
    ("--group a,b", "task/container/groups", r#"["a","b"]"#),
    ("--container-label a=b", "task/container/labels", r#"{"a":"b"}"#),
    ("--tty", "task/container/tty", "true"),
    ("--open-stdin", "task/container/open_stdin", "true"),
    ("--init=false", "task/container/init", "false"),
    ("--stop-signal SIGINT", "task/container/stop_signal", r#""SIGINT""#),
    ("--stop-grace-period 1m", "task/container/stop_grace_period", r#""60s""#),
    ("--log-driver a", "task/log_driver/name", r#""a""#),
    ("--log-driver a --log-opt b=c", "task/log_driver/options", r#"{"b":"c"}"#),
    ("--log-opt b=c", "task/log_driver/options", r#"{"b":"c"}"#),
    ("--health-cmd a", "task/container/healthcheck/test", r#"["CMD-SHELL","a"]"#),
    ("--health-interval 1s", "task/container/healthcheck/interval", r#""1s""#),
    ("--health-timeout 1s", "task/container/healthcheck/timeout", r#""1s""#),
    ("--health-retries 2", "task/container/healthcheck/retries", "2"),
    ("--health-start-period 1s", "task/container/healthcheck/start_period", r#""1s""#),
    ("--health-start-interval 1s", "task/container/healthcheck/start_interval", r#""1s""#),
    ("--no-healthcheck", "task/container/healthcheck/test", r#"["NONE"]"#),
    ("--bind /a:/b", "task/container/mounts/0/source", r#""/a""#),
    ("--volume /a", "task/container/mounts/0/type", r#""VOLUME""#),
    ("--npipe a:b", "task/container/mounts/0/type", r#""NPIPE""#),
    ("--tmpfs /a", "task/container/mounts/0/type", r#""TMPFS""#),
    ("--mount type=bind,src=/a,dst=/b", "task/container/mounts/0/target", r#""/b""#),
    ("--dns 10.0.0.1", "task/container/dns_config/nameservers", r#"["10.0.0.1"]"#),
    ("--dns-search a", "task/container/dns_config/search", r#"["a"]"#),
    ("--dns-option a", "task/container/dns_config/options", r#"["a"]"#),
    ("--host a:10.0.0.1", "task/container/hosts", r#"["10.0.0.1 a"]"#),
    ("--constraint node.id==a", "task/placement/constraints", r#"["node.id==a"]"#),
    (
        "--placement-pref spread=node.labels.a,spread=node.labels.b",
        "task/placement/preferences/1/spread/spread_descriptor",
        r#""node.labels.b""#,
    ),
    ("--platform linux", "task/placement/platforms/0/os", r#""linux""#),
    ("--sticky require", "task/placement/sticky", r#""STICKY_REQUIRE""#),
    ("--schedule @daily --schedule-timezone=UTC", "schedule/timezone", r#""UTC""#),
    ("--schedule @daily --schedule-overlap=queue", "schedule/overlap", r#""queue""#),
    ("--schedule @daily --schedule-deadline=1m", "schedule/deadline", r#""1m""#),
    ("--schedule @daily --schedule-timeout=2m", "schedule/timeout", r#""2m""#),
    ("--schedule @daily --schedule-paused", "schedule/paused", r#""true""#),
    ("--canary 1 --canary-promote=manual", "canary/promote", r#""manual""#),
    ("--canary 1 --canary-traffic=5%", "canary/traffic", r#""5%""#),
    ("--canary 1 --canary-errors=2%", "canary/errors", r#""2%""#),
    ("--autoscale 1-2 --autoscale-cpu=0.5", "autoscale/cpu", r#""0.5""#),
    ("--autoscale 1-2 --autoscale-memory=1G", "autoscale/memory", r#""1G""#),
    ("--autoscale 1-2 --autoscale-requests=9", "autoscale/requests", r#""9""#),
    ("--autoscale 1-2 --autoscale-cooldown=1m", "autoscale/cooldown", r#""1m""#),
    ("--label swarm.schedule=@daily", "replicated_job/total_completions", "1"),
    ("--http a:3", "task/http_targets/0", "3"),
    ("--http a/b:3", "http/0/path", r#""/b""#),
    ("--cpu-shares 2", "task/container/options/0", r#""cpu-shares=2""#),
    ("--cpuset-cpus 0,2", "task/container/options/0", r#""cpuset-cpus=0,2""#),
    ("--device /dev/fuse", "task/container/options/0", r#""device=/dev/fuse""#),
    ("--gpus 2", "task/container/options/0", r#""gpus=2""#),
    ("--ipc host", "task/container/options/0", r#""ipc=host""#),
    ("--pid host", "task/container/options/0", r#""pid=host""#),
    ("--privileged", "task/container/options/0", r#""privileged=true""#),
    ("--runtime a", "task/container/options/0", r#""runtime=a""#),
    ("--shm-size 1k", "task/container/options/0", r#""shm-size=1024""#),
    ("--container-options uts=host", "task/container/options/0", r#""uts=host""#),
    ("--allow-overlap", "task/placement/allow_overlap", "true"),
    ("--unhealthy keep", "task/unhealthy", r#""UNHEALTHY_POLICY_KEEP""#),
    ("--singleton", "task/placement/singleton", "true"),
    ("--strategy binpack", "task/placement/strategy", r#""BINPACK""#),
    ("--memory-limit 4m", "task/resources/limits/memory_bytes", "4194304"),
    ("--limit-memory 4m", "task/resources/limits/memory_bytes", "4194304"),
    ("--memory-reservation 4m", "task/resources/reservations/memory_bytes", "4194304"),
    ("--reserve-memory 4m", "task/resources/reservations/memory_bytes", "4194304"),
    ("--cpu-limit 2", "task/resources/limits/nano_cpus", "2000000000"),
    ("--limit-cpu 2", "task/resources/limits/nano_cpus", "2000000000"),
    ("--cpu-reservation 2", "task/resources/reservations/nano_cpus", "2000000000"),
    ("--reserve-cpu 2", "task/resources/reservations/nano_cpus", "2000000000"),
    (
        "--generic-resources gpu=2",
        "task/resources/reservations/generic/0/discrete_resource_spec/value",
        "2",
    ),
    (
        "--generic-resource gpu=2 --generic-resource fpga=3",
        "task/resources/reservations/generic/0/discrete_resource_spec/value",
        "3",
    ),
    ("--memory-swap -1", "task/resources/swap_bytes/value", "-1"),
    ("--memory-swappiness 7", "task/resources/memory_swappiness/value", "7"),
    ("--limit-pids 7", "task/container/pidsLimit", "7"),
    ("--ulimit nofile=7", "task/container/ulimits/0/hard", "7"),
    ("--oom-score-adj -7", "task/container/oom_score_adj", "-7"),
    ("--restart-condition on-failure", "task/restart/condition", r#""ON_FAILURE""#),
    ("--restart-delay 1s", "task/restart/delay", r#""1s""#),
    ("--restart-max-attempts 7", "task/restart/max_attempts", "7"),
    ("--restart-window 1s", "task/restart/window", r#""1s""#),
    ("--update-parallelism 7", "update/parallelism", "7"),
    ("--update-delay 1s", "update/delay", r#""1s""#),
    ("--update-monitor 1s", "update/monitor", r#""1s""#),
    ("--update-max-failure-ratio 0.5", "update/max_failure_ratio", "0.5"),
    ("--update-on-failure rollback", "update/failure_action", r#""ROLLBACK""#),
    ("--update-failure-action continue", "update/failure_action", r#""CONTINUE""#),
    ("--update-order start-first", "update/order", r#""START_FIRST""#),
    ("--update-progress-deadline 1s", "update/progress_deadline", r#""1s""#),
    ("--progress-deadline 1s", "update/progress_deadline", r#""1s""#),
    ("--rollback-parallelism 7", "rollback/parallelism", "7"),
    ("--rollback-delay 1s", "rollback/delay", r#""1s""#),
    ("--rollback-monitor 1s", "rollback/monitor", r#""1s""#),
    ("--rollback-max-failure-ratio 0.5", "rollback/max_failure_ratio", "0.5"),
    ("--rollback-on-failure continue", "rollback/failure_action", r#""CONTINUE""#),
    ("--rollback-failure-action continue", "rollback/failure_action", r#""CONTINUE""#),
    ("--rollback-order start-first", "rollback/order", r#""START_FIRST""#),
    ("--rollback-progress-deadline 1s", "rollback/progress_deadline", r#""1s""#),
    ("--add-capability A", "task/container/capability_add", r#"["A"]"#),
    ("--cap-add A", "task/container/capability_add", r#"["A"]"#),
    ("--rm-capability A", "task/container/capability_drop", r#"["A"]"#),
    ("--cap-drop A", "task/container/capability_drop", r#"["A"]"#),
    ("--sysctl a=b", "task/container/sysctls", r#"{"a":"b"}"#),
    ("--read-only", "task/container/read_only", "true"),
    ("--security-opt no-new-privileges", "task/container/privileges/no_new_privileges", "true"),
    (
        "--security-opt seccomp=unconfined",
        "task/container/privileges/seccomp/mode",
        r#""UNCONFINED""#,
    ),
    (
        "--security-opt apparmor=unconfined",
        "task/container/privileges/apparmor/mode",
        r#""DISABLED""#,
    ),
    ("--security-opt label=disable", "task/container/privileges/selinux_context/disable", "true"),
    ("--security-opt label=user:a", "task/container/privileges/selinux_context/user", r#""a""#),
    ("--security-opt label=role:a", "task/container/privileges/selinux_context/role", r#""a""#),
    ("--security-opt label=type:a", "task/container/privileges/selinux_context/type", r#""a""#),
    ("--security-opt label=level:a", "task/container/privileges/selinux_context/level", r#""a""#),
    (
        "--security-opt label=level:s0:c1,c2",
        "task/container/privileges/selinux_context/level",
        r#""s0:c1,c2""#,
    ),
    ("--credential-spec file://a", "task/container/privileges/credential_spec/file", r#""a""#),
    (
        "--credential-spec registry://a",
        "task/container/privileges/credential_spec/registry",
        r#""a""#,
    ),
    ("--isolation hyperv", "task/container/isolation", r#""ISOLATION_HYPERV""#),
];

/// Flags that change no field, or need a file; all rows have the first two.
const OTHERS: &[&str] =
    &["name", "image", "env-file", "resolve-image", "no-resolve-image", "with-registry-auth"];

/// Fields of a service that no row sets, and why.
const FIELDS_WITHOUT_ROW: &[(&str, &str)] = &[
    ("compose", "only the compose files of a project set it"),
    ("annotations/name", "all rows have --name"),
    ("annotations/indices", "only programs that contain SwarmKit use them"),
    ("task/attachment", "Docker makes such tasks for containers that it runs itself"),
    ("task/container/configs", "a manager resolves the names in --config"),
    ("task/container/image", "all rows have --image"),
    (
        "task/container/privileges/credential_spec/config",
        "a manager resolves the name in --credential-spec config://NAME",
    ),
    ("task/container/privileges/seccomp/profile", "--security-opt seccomp=FILE needs a file"),
    ("task/container/pull_options", "--with-registry-auth needs a login"),
    ("task/container/secrets", "a manager resolves the names in --secret"),
    ("task/force_update", "only an update has --force"),
    ("task/generic", "no node runs such tasks"),
    ("task/networks", "a manager resolves the names in --network"),
    ("task/resource_references", "only tasks that no node runs need them"),
    ("task/resources/limits/generic", "these resources are only reserved"),
    ("networks", "old clients set it; the networks of the tasks have replaced it"),
];

/// Flags of a new service and of an update, the path of a field, and its value afterwards.
const EDITS: &[(&str, &str, &str, &str)] = &[
    ("--env A=1,B=2", "--env-rm A --env-add B=3,C=4", "task/container/env", r#"["B=3","C=4"]"#),
    ("--env A=1", "--env A=2", "task/container/env", r#"["A=2"]"#),
    ("--env A=1", "--env=", "task/container/env", "[]"),
    ("--env C=1", "--env B=2 --env-add C=3", "task/container/env", r#"["B=2","C=3"]"#),
    ("--label a=1", "--label-rm a --label-add c=3", "annotations/labels", r#"{"c":"3"}"#),
    ("--sysctl a=1,b=2", "--sysctl-rm a", "task/container/sysctls", r#"{"b":"2"}"#),
    ("--env A=1,A=2", "--env-add A=3", "task/container/env", r#"["A=1","A=3"]"#),
    ("--log-driver a", "--log-opt b=c", "task/log_driver", r#"{"name":"a","options":{"b":"c"}}"#),
    ("--group a,b", "--group-rm a", "task/container/groups", r#"["b"]"#),
    (
        "--constraint node.id==a,node.role==worker",
        "--constraint-rm node.role==worker --constraint-add node.id!=b",
        "task/placement/constraints",
        r#"["node.id==a","node.id!=b"]"#,
    ),
    (
        "--placement-pref spread=node.labels.a,spread=node.labels.b",
        "--placement-pref-rm spread=node.labels.a",
        "task/placement/preferences/0/spread/spread_descriptor",
        r#""node.labels.b""#,
    ),
    (
        "--bind /a:/b --volume /c",
        "--mount-rm /b --mount-add type=tmpfs,target=/c",
        "task/container/mounts/0/type",
        r#""TMPFS""#,
    ),
    ("--publish 81:80,82:82", "--publish-rm 80", "endpoint/ports/0/published_port", "82"),
    ("--publish 81:80", "--publish-add 82:80", "endpoint/ports/1/published_port", "82"),
    ("--dns 10.0.0.1", "--dns-rm 10.0.0.1", "task/container/dns_config/nameservers", "[]"),
    ("--host a:10.0.0.1", "--host-rm a:10.0.0.1", "task/container/hosts", "[]"),
    ("--ulimit nofile=1,cpu=2", "--ulimit-rm nofile", "task/container/ulimits/0/name", r#""cpu""#),
    (
        "--generic-resource gpu=1,fpga=2",
        "--generic-resource-rm fpga --generic-resource-add gpu=3",
        "task/resources/reservations/generic/0/discrete_resource_spec/value",
        "3",
    ),
];

/// Flags of a new service, and their error.
const MISTAKES: &[(&str, &str)] = &[
    ("--mode global-job --replicas 2", "--replicas can only be specified in --mode replicated"),
    (
        "--mode global --replicas-max-per-node 2",
        "--replicas-max-per-node can only be specified in --mode replicated",
    ),
    ("--max-concurrent 2", "--max-concurrent can only be specified in --mode replicated-job"),
    (
        "--mode global-job --total-completions 2",
        "--total-completions can only be specified in --mode replicated-job",
    ),
    (
        "--mode replicated-job --update-order stop-first",
        "--update-* flags can only be specified in --mode replicated or global",
    ),
    (
        "--mode global-job --rollback-delay 1s",
        "--rollback-* flags can only be specified in --mode replicated or global",
    ),
    ("--rollback-delay -1s", "TaskSpec: rollback-delay cannot be negative"),
    ("--restart-window -1ns", "TaskSpec: restart-window cannot be negative"),
    ("--stop-grace-period -1s", "TaskSpec: stop-grace-period cannot be negative"),
    ("--update-max-failure-ratio 2", "--update-max-failure-ratio value must be from 0 to 1"),
    ("--rollback-max-failure-ratio x", "--rollback-max-failure-ratio value must be from 0 to 1"),
    (
        "--update-failure-action x",
        "--update-failure-action or --update-on-failure value must be pause, continue or rollback",
    ),
    ("--endpoint-mode x", "--endpoint-mode value must be vip or dnsrr"),
    ("--isolation x", "--isolation value must be default, process or hyperv"),
    ("--memory-swappiness 101", "--memory-swappiness must be from -1 to 100"),
    ("--memory-swap x", "invalid size: 'x'"),
    ("--env =x", "an environment variable has no name: use NAME=VALUE"),
    ("--sysctl x", "malformed sysctl: x"),
    ("--dns x", "x is not an IP address"),
    ("--host x", "invalid host x: use NAME:ADDRESS"),
    ("--platform /x", "invalid platform /x: use OS/ARCHITECTURE"),
    ("--strategy x", "--strategy value must be spread, binpack or default"),
    ("--placement-pref x", "invalid placement preference x: use spread=node.labels.NAME"),
    ("--publish x", "x is not a port from 0 to 65535"),
    ("--mount x=y", "unexpected key 'x' in 'x=y'"),
    ("--security-opt x", "invalid security option: x"),
    (
        "--credential-spec x",
        "invalid credential spec x: use file://NAME, registry://NAME or config://NAME",
    ),
    ("--network alias=a", "no name of a network in alias=a"),
    ("--env-file /dev/zero", "env file /dev/zero: it is larger than 4 MiB"),
    ("--security-opt seccomp=/dev/zero", "seccomp profile /dev/zero: it is larger than 4 MiB"),
    (
        "--security-opt seccomp=/dev/null",
        "seccomp profile /dev/null: it is empty: name a profile in Docker's format, or use \
         seccomp=unconfined",
    ),
    ("--config :x", "invalid config name provided"),
    ("--env-file /nonexistent", "env file /nonexistent: No such file or directory (os error 2)"),
];

/// Checks a field of a spec.
#[track_caller]
fn check(spec: &ServiceSpec, field: &str, expected: &str, flags: &str) {
    let spec = output::json::of("ServiceSpec", spec);
    let expected: Value = serde_json::from_str(expected).unwrap();
    assert_eq!(spec.pointer(&format!("/{field}")), Some(&expected), "{flags}: {spec:#}");
}

#[test]
fn each_flag_changes_its_field() {
    for (flags, field, expected) in FIELDS {
        check(&created(flags).unwrap(), field, expected, flags);
    }
}

#[test]
fn each_flag_has_a_row() {
    let typed: Vec<_> = FIELDS.iter().flat_map(|(flags, ..)| flags.split([' ', '='])).collect();
    for flag in flags().filter(|flag| !OTHERS.contains(&flag.name)) {
        let arg = flag.arg();
        let aliases = arg.get_visible_aliases().unwrap_or_default();
        for name in aliases.into_iter().chain([flag.name]) {
            assert!(typed.contains(&&*format!("--{name}")), "--{name}");
        }
    }
}

/// Adds the paths of the fields of a message. Lists, maps and well-known types are one field each.
fn add_paths(message: &MessageDescriptor, prefix: &str, paths: &mut Vec<String>) {
    for field in message.fields() {
        let (path, kind) = (format!("{prefix}{}", field.name()), field.kind());
        let parts = kind.as_message().filter(|parts| {
            let is_one = field.is_list() || field.is_map() || parts.fields().next().is_none();
            !is_one && !parts.full_name().starts_with("google.protobuf.")
        });
        match parts {
            Some(parts) => add_paths(parts, &format!("{path}/"), paths),
            None => paths.push(path),
        }
    }
}

#[test]
fn each_field_of_a_service_has_a_flag_or_a_reason_why_not() {
    let pool = DescriptorPool::decode(protocol::DESCRIPTORS).unwrap();
    let spec = pool.get_message_by_name("docker.swarmkit.v1.ServiceSpec").unwrap();
    let mut paths = Vec::new();
    add_paths(&spec, "", &mut paths);
    fn is_in(path: &str, whole: &str) -> bool {
        path.strip_prefix(whole).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
    for path in &paths {
        let has_row = FIELDS.iter().any(|(_, field, _)| is_in(field, path));
        let has_reason = FIELDS_WITHOUT_ROW.iter().any(|(field, _)| is_in(path, field));
        assert!(has_row != has_reason, "{path} must be in one of the two tables");
    }
    for (field, _) in FIELDS_WITHOUT_ROW {
        assert!(paths.iter().any(|path| is_in(path, field)), "no field is called {field}");
    }
}

#[test]
fn credentials_refer_to_one_config_at_most() {
    let config = |id: &str| ConfigReference {
        config_id: id.to_owned(),
        config_name: "a".to_owned(),
        target: Some(config_reference::Target::Runtime(RuntimeTarget {})),
    };
    let mut container = ContainerSpec::default();
    for id in ["1", "1", "2"] {
        set_credentials(&mut container, Source::Config(id.to_owned()), Some(config(id)));
        assert_eq!(container.configs, [config(id)]);
    }
    set_credentials(&mut container, Source::File("a".to_owned()), None);
    assert!(container.configs.is_empty());
}

#[test]
fn an_update_adds_and_removes_items() {
    for (before, flags, field, expected) in EDITS {
        check(&updated(&created(before).unwrap(), flags), field, expected, flags);
    }
}

#[test]
fn a_change_without_effect_leaves_the_spec_as_it_is() {
    let before = created("--env A=1,B=2").unwrap();
    let flags = "--env-add A=1 --dns= --constraint= --publish= --generic-resource= \
                 --memory-limit 0 --security-opt= --log-opt= --no-resolve-image";
    assert_eq!(updated(&before, flags), before);
}

#[test]
fn each_mistake_has_one_clear_error() {
    for (flags, expected) in MISTAKES {
        assert_eq!(created(flags).unwrap_err(), *expected, "{flags}");
    }
}

#[test]
fn mode_of_an_updated_service_decides_about_its_flags() {
    let refuse = |mode: &str, flags: &str, expected: &str| {
        let (_, changes, _) = update(flags).changes().unwrap();
        let error = changes.apply(&mut created(mode).unwrap()).unwrap_err();
        assert_eq!(error.to_string(), expected, "{mode} {flags}");
    };
    let replicated = "--replicas can only be specified in --mode replicated";
    refuse("--mode global", "--replicas 2", replicated);
    let job = "--max-concurrent can only be specified in --mode replicated-job";
    refuse("", "--max-concurrent 2", job);
    let no_job = "--update-* flags can only be specified in --mode replicated or global";
    refuse("--mode global-job", "--update-delay 1s", no_job);
    // No mode accepts both.
    let error = update("--max-concurrent 2 --update-delay 1s").changes().err().unwrap();
    assert_eq!(error.to_string(), job);
    let error = update("--rollback --env A=1").changes().err().unwrap();
    assert_eq!(error.to_string(), "other flags may not be combined with --rollback");
    assert!(update("--rollback --wait").changes().unwrap().1.is_rollback());
}

#[test]
fn updates_replace_all_tasks_at_once_by_default() {
    let configs = |spec: &ServiceSpec| (spec.update, spec.rollback);
    let lockstep = UpdateConfig::default();
    let (at_once, none) = ((Some(lockstep), Some(lockstep)), (None, None));
    assert_eq!((lockstep.parallelism, lockstep.failure_action()), (0, FailureAction::Pause));
    assert_eq!(configs(&created("").unwrap()), at_once);
    assert_eq!(configs(&created("--mode global").unwrap()), at_once);
    assert_eq!(configs(&created("--mode replicated-job").unwrap()), none);
}

#[test]
fn service_of_another_client_keeps_the_settings_that_no_flag_names() {
    // swarmctl gives this service update, rollback and restart settings. Other clients may leave all three out.
    let mut before = ServiceSpec { update: None, rollback: None, ..created("").unwrap() };
    before.task.as_mut().unwrap().restart = None;

    let after = updated(&before, "--update-on-failure rollback");

    assert_eq!(after.update.unwrap().parallelism, 1, "as managers do without settings");
    assert_eq!(after.rollback, None);
    assert_eq!(after.task, before.task, "no task is replaced");
}

#[test]
fn first_flag_for_updates_begins_with_the_defaults() {
    let stored = Some(UpdateConfig::unchosen_continue());
    let before = ServiceSpec { update: stored, rollback: stored, ..created("").unwrap() };
    let two = Some(UpdateConfig { parallelism: 2, ..UpdateConfig::default() });
    let after = updated(&before, "--update-parallelism 2");
    assert_eq!((after.update, after.rollback), (two, stored), "a failure pauses it");
    let after = updated(&before, "--rollback-parallelism 2");
    assert_eq!((after.update, after.rollback), (stored, two));
    let action = |flags: &[&str]| {
        let after = flags.iter().fold(before.clone(), |spec, flags| updated(&spec, flags));
        after.update.unwrap().in_effect().failure_action()
    };
    let both = "--update-on-failure continue --update-order start-first";
    assert_eq!(action(&[both]), FailureAction::Continue);
    let like_stored = "--update-on-failure continue --update-max-failure-ratio 1";
    assert_eq!(action(&[like_stored]), FailureAction::Continue);
    let one_by_one = ["--update-on-failure continue", "--update-delay 1s"];
    assert_eq!(action(&one_by_one), FailureAction::Continue, "a user has chosen it");
}

#[test]
fn env_overrides_the_variables_of_files() {
    let path = std::env::temp_dir().join(format!("swarmctl-env-{}", std::process::id()));
    fs::write(&path, "A=1\nB=2\n").unwrap();
    let spec = created(&format!("--env A=3 --env-file {}", path.display()));
    fs::remove_file(&path).unwrap();
    let spec = output::json::of("ServiceSpec", &spec.unwrap());
    assert_eq!(spec["task"]["container"]["env"], json!(["A=3", "B=2"]));
}
