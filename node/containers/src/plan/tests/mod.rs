//! Tests of the plan. They compare the JSON that engines get.

mod compose;
mod container;
mod host;
mod networks;
mod overlays;

use bollard::API_DEFAULT_VERSION;
use proptest::prelude::*;
use protocol::wire::task_spec::Runtime;
use serde_json::{Value, json};

use super::*;

/// A container that asks for nothing but its image.
fn plain() -> wire::ContainerSpec {
    wire::ContainerSpec { image: "redis:3.0.5".into(), ..Default::default() }
}

fn named(name: &str) -> wire::Annotations {
    wire::Annotations { name: name.into(), ..Default::default() }
}

fn task(container: wire::ContainerSpec) -> wire::Task {
    let runtime = Some(Runtime::Container(container));
    wire::Task {
        id: "t".into(),
        slot: 2,
        node_id: "n".into(),
        service_id: "s".into(),
        service_annotations: Some(named("web")),
        spec: Some(wire::TaskSpec { runtime, ..Default::default() }),
        ..Default::default()
    }
}

/// A machine with four processors.
fn node() -> wire::NodeDescription {
    let resources = wire::Resources { nano_cpus: 4_000_000_000, ..Default::default() };
    wire::NodeDescription {
        hostname: "host-1".into(),
        resources: Some(resources),
        ..Default::default()
    }
}

fn plan(task: &wire::Task) -> ContainerPlan {
    container_plan(task, &node(), *API_DEFAULT_VERSION, &Routers::new()).unwrap()
}

fn refusal(task: &wire::Task) -> String {
    container_plan(task, &node(), *API_DEFAULT_VERSION, &Routers::new()).unwrap_err().to_string()
}

fn texts(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn seconds(seconds: i64) -> prost_types::Duration {
    prost_types::Duration { seconds, nanos: 0 }
}

/// Checks a part of the request for the container; null stands for what is left out.
#[track_caller]
fn check_task(task: &wire::Task, pointer: &str, expected: Value) {
    let body = serde_json::to_value(plan(task).body).unwrap();
    let found = body.pointer(pointer).cloned().unwrap_or_default();
    assert_eq!(found, expected, "{pointer}");
}

#[track_caller]
fn check(container: wire::ContainerSpec, pointer: &str, expected: Value) {
    check_task(&task(container), pointer, expected);
}

#[test]
fn plain_container_leaves_everything_to_the_engine() {
    let body = serde_json::to_value(plan(&task(plain())).body).unwrap();
    let expected = json!({
        "Image": "redis:3.0.5",
        "Labels": {
            "com.docker.swarm.node.id": "n",
            "com.docker.swarm.service.id": "s",
            "com.docker.swarm.service.name": "web",
            "com.docker.swarm.task": "",
            "com.docker.swarm.task.id": "t",
            "com.docker.swarm.task.name": "web.2.t",
            "swarm.executor": "swarmd",
        },
        "StopTimeout": 10,
        "HostConfig": {},
        "NetworkingConfig": {},
    });
    assert_eq!(body, expected);
}

#[test]
fn other_runtimes_are_refused() {
    let mut other = task(plain());
    other.spec.as_mut().unwrap().runtime = Some(Runtime::Attachment(Default::default()));
    assert_eq!(refusal(&other), "exec: unsupported runtime");
    other.spec.as_mut().unwrap().runtime = Some(Runtime::Generic(Default::default()));
    assert_eq!(refusal(&other), "exec: unsupported runtime");
    other.spec = None;
    assert_eq!(refusal(&other), "exec: unsupported runtime");
}

#[test]
fn image_host_is_not_pulled_from_a_registry() {
    for image in ["", "host", "host:latest"] {
        let refused = refusal(&task(wire::ContainerSpec { image: image.into(), ..plain() }));
        assert!(refused.starts_with("image \"host\" needs a node"), "{refused}");
    }
}

proptest! {
    #[test]
    fn no_spec_panics(
        texts in any::<[String; 8]>(),
        numbers in any::<[i64; 4]>(),
        kinds in any::<[i32; 3]>(),
        mode: u32,
        profile: Vec<u8>,
    ) {
        let [env, source, flags, host, owner, address, hostname, name] = texts;
        let [seconds, bytes, swap, count] = numbers;
        let [kind, nanos, choice] = kinds;
        let period = Some(prost_types::Duration { seconds, nanos });
        let file = wire::FileTarget { name, uid: owner, mode, ..Default::default() };
        let seccomp = wire::privileges::SeccompOpts { mode: 2, profile: profile.into() };
        let container = wire::ContainerSpec {
            env: vec![env],
            hostname,
            hosts: vec![host],
            stop_grace_period: period,
            pids_limit: count,
            isolation: choice,
            healthcheck: Some(wire::HealthConfig {
                interval: period,
                retries: nanos,
                ..Default::default()
            }),
            mounts: vec![wire::Mount {
                r#type: kind % 6,
                source,
                consistency: choice,
                tmpfs_options: Some(wire::mount::TmpfsOptions {
                    size_bytes: bytes,
                    mode,
                    options: flags,
                }),
                ..Default::default()
            }],
            secrets: vec![wire::SecretReference {
                target: Some(wire::secret_reference::Target::File(file)),
                ..Default::default()
            }],
            privileges: Some(wire::Privileges { seccomp: Some(seccomp), ..Default::default() }),
            ..plain()
        };
        let mut task = task(container);
        let limits =
            wire::Resources { memory_bytes: bytes, nano_cpus: count, ..Default::default() };
        task.spec.as_mut().unwrap().resources = Some(wire::ResourceRequirements {
            limits: Some(limits.clone()),
            reservations: Some(limits),
            swap_bytes: Some(swap),
            memory_swappiness: Some(swap),
        });
        task.networks = vec![wire::NetworkAttachment {
            network: Some(networks::network("backend", "bridge")),
            addresses: vec![address],
            ..Default::default()
        }];
        match container_plan(&task, &node(), *API_DEFAULT_VERSION, &Routers::new()) {
            Ok(plan) => prop_assert!(serde_json::to_string(&plan.body).is_ok()),
            Err(refused) => prop_assert!(!refused.to_string().is_empty()),
        }
    }
}
