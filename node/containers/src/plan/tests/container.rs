//! The name, the process and the files of a container.

use node_task_inputs::payloads::PayloadReference;
use protocol::wire::{config_reference, generic_resource::Resource, secret_reference};

use super::*;

#[test]
fn names_are_those_of_tasks() {
    let replica = task(plain());
    assert_eq!(plan(&replica).name, "web.2.t");
    let global = wire::Task { slot: 0, ..replica.clone() };
    assert_eq!(plan(&global).name, "web.n.t");
    let own = wire::Task { annotations: Some(named("own")), ..replica };
    assert_eq!(plan(&own).name, "own");
    check_task(&own, "/Labels/com.docker.swarm.task.name", json!("own"));
}

#[test]
fn labels_of_the_task_override_those_of_the_spec() {
    let given = pairs(&[("a", "spec"), ("b", "spec"), (TASK_LABEL, "other")]);
    let mut task = task(wire::ContainerSpec { labels: given, ..plain() });
    let own = wire::Annotations { labels: pairs(&[("b", "task")]), ..Default::default() };
    task.annotations = Some(own);
    check_task(&task, "/Labels/a", json!("spec"));
    check_task(&task, "/Labels/b", json!("task"));
    check_task(&task, "/Labels/com.docker.swarm.task.id", json!("t"));
}

#[test]
fn images_come_with_their_credentials() {
    let registry_auth = "e30=".to_owned();
    let pull_options = Some(wire::container_spec::PullOptions { registry_auth });
    let found = plan(&task(wire::ContainerSpec { pull_options, ..plain() }));
    assert_eq!((&*found.image, &*found.registry_auth), ("redis:3.0.5", "e30="));
    assert_eq!(plan(&task(plain())).registry_auth, "");
}

#[test]
fn templates_are_expanded() {
    let bind = wire::Mount {
        source: "/data/{{.Task.Slot}}".into(),
        target: "/{{.Service.Name}}".into(),
        ..Default::default()
    };
    let container = wire::ContainerSpec {
        env: texts(&["A={{.Node.Hostname}}"]),
        hostname: "{{.Service.Name}}-{{.Task.Slot}}".into(),
        mounts: vec![bind],
        ..plain()
    };
    check(container.clone(), "/Env", json!(["A=host-1"]));
    check(container.clone(), "/Hostname", json!("web-2"));
    let expected = json!([{ "Type": "bind", "Source": "/data/2", "Target": "/web" }]);
    check(container, "/HostConfig/Mounts", expected);
    let wrong = wire::ContainerSpec { env: texts(&["A={{.Bad}}"]), ..plain() };
    let refused = refusal(&task(wrong));
    assert!(refused.starts_with("expanding env failed: "), "{refused}");
}

#[test]
fn entry_point_of_the_image_stays_without_a_command() {
    let spec = |command: &[&str], args: &[&str]| wire::ContainerSpec {
        command: texts(command),
        args: texts(args),
        ..plain()
    };
    check(spec(&["a", "b"], &["c"]), "/Entrypoint", json!(["a", "b"]));
    check(spec(&["a", "b"], &["c"]), "/Cmd", json!(["c"]));
    check(spec(&[], &["c"]), "/Entrypoint", Value::Null);
    check(spec(&[], &["c"]), "/Cmd", json!(["c"]));
}

#[test]
fn assigned_resources_are_variables() {
    let env = texts(&["A=1", "B"]);
    let mut task = task(wire::ContainerSpec { env, ..plain() });
    let gpu = |value: &str| wire::GenericResource {
        resource: Some(Resource::NamedResourceSpec(wire::NamedGenericResource {
            kind: "gpu".into(),
            value: value.into(),
        })),
    };
    task.assigned_generic_resources = vec![gpu("x"), gpu("y")];
    check_task(&task, "/Env", json!(["A=1", "B", "DOCKER_RESOURCE_GPU=x,y"]));
}

#[test]
fn settings_of_the_process() {
    let container = wire::ContainerSpec {
        hostname: "h".into(),
        user: "u:g".into(),
        dir: "/d".into(),
        tty: true,
        open_stdin: true,
        stop_signal: "SIGINT".into(),
        groups: texts(&["audio"]),
        ..plain()
    };
    for (pointer, expected) in [
        ("/Hostname", json!("h")),
        ("/User", json!("u:g")),
        ("/WorkingDir", json!("/d")),
        ("/Tty", json!(true)),
        ("/OpenStdin", json!(true)),
        ("/StopSignal", json!("SIGINT")),
        ("/HostConfig/GroupAdd", json!(["audio"])),
    ] {
        check(container.clone(), pointer, expected);
    }
}

#[test]
fn health_checks_are_in_nanoseconds() {
    let healthcheck = Some(wire::HealthConfig {
        test: texts(&["CMD-SHELL", "true"]),
        interval: Some(seconds(1)),
        timeout: Some(seconds(2)),
        retries: 3,
        start_period: Some(seconds(4)),
        start_interval: Some(seconds(5)),
    });
    let expected = json!({
        "Test": ["CMD-SHELL", "true"],
        "Interval": 1_000_000_000,
        "Timeout": 2_000_000_000,
        "Retries": 3,
        "StartPeriod": 4_000_000_000_i64,
        "StartInterval": 5_000_000_000_i64,
    });
    check(wire::ContainerSpec { healthcheck, ..plain() }, "/Healthcheck", expected);
    // What the spec does not say comes from the image.
    let healthcheck = Some(wire::HealthConfig::default());
    check(wire::ContainerSpec { healthcheck, ..plain() }, "/Healthcheck", json!({}));
}

#[test]
fn grace_periods_are_whole_seconds() {
    for (seconds, nanos, expected) in
        [(2, 700_000_000, 3), (0, 1_000_000, 1), (0, 0, 0), (-5, 0, 0), (i64::MAX, 0, i32::MAX)]
    {
        let stop_grace_period = Some(prost_types::Duration { seconds, nanos });
        let task = task(wire::ContainerSpec { stop_grace_period, ..plain() });
        assert_eq!(plan(&task).grace_period_seconds, expected, "{seconds} {nanos}");
        check_task(&task, "/StopTimeout", json!(expected));
    }
}

fn file(name: &str, owner: &str, mode: u32) -> wire::FileTarget {
    wire::FileTarget { name: name.into(), uid: owner.into(), gid: owner.into(), mode }
}

fn secret(file: wire::FileTarget) -> wire::SecretReference {
    wire::SecretReference {
        secret_id: "i".into(),
        secret_name: "n".into(),
        target: Some(secret_reference::Target::File(file)),
    }
}

fn config(target: config_reference::Target) -> wire::ConfigReference {
    wire::ConfigReference { config_id: "i".into(), config_name: "n".into(), target: Some(target) }
}

#[test]
fn secrets_and_configs_are_files() {
    let config_file = |name| config(config_reference::Target::File(file(name, "7", 0o644)));
    let container = wire::ContainerSpec {
        secrets: vec![secret(file("key", "", 0o400)), secret(file("/etc/key", "33", 0o440))],
        configs: vec![
            config_file("a.conf"),
            config_file("/etc/a.conf"),
            config(config_reference::Target::Runtime(wire::RuntimeTarget {})),
        ],
        ..plain()
    };
    let payload = |path: &str, reference: &PayloadReference, target: &str, owner, mode| {
        let (reference, path, target) = (reference.clone(), path.into(), target.into());
        PayloadFile { reference, path, target, uid: owner, gid: owner, mode }
    };
    let (secret, config) = (
        PayloadReference::Secret { id: "i".into(), name: "n".into() },
        PayloadReference::Config { id: "i".into(), name: "n".into() },
    );
    let expected = [
        payload("0", &secret, "/run/secrets/key", 0, 0o400),
        payload("1", &secret, "/etc/key", 33, 0o440),
        payload("2", &config, "/a.conf", 7, 0o644),
        payload("3", &config, "/etc/a.conf", 7, 0o644),
    ];
    assert_eq!(plan(&task(container)).payloads, expected);
}

#[test]
fn owners_of_files_are_numbers() {
    let secrets = vec![secret(file("key", "www-data", 0o400))];
    let refused = refusal(&task(wire::ContainerSpec { secrets, ..plain() }));
    assert_eq!(refused, "the owner of file key must be a number, not \"www-data\"");
}
