//! What remains of messages with confidential values.

use std::collections::BTreeMap;

use proptest::prelude::*;
use prost::Message;
use protocol::{
    operator::OperatorRole,
    rpc,
    swarm::{
        ContainerExit, ContainerRestarts, ExplainResponse, StableSpec, TaskEnd, TaskExplanation,
    },
    wire::{
        self, container_spec::PullOptions, mount::VolumeOptions, object::Object,
        task_spec::Runtime, task_status::RuntimeStatus, volume_access_mode::AccessType,
        watch_message::Event,
    },
};

use crate::access::logic::visibility::{
    ResponseFilter, of_task_status, select_for_operator, select_for_task, visible_part,
};

const SECRET: &str = "hunter2";

const LIST_TASKS: &str = "/docker.swarmkit.v1.Control/ListTasks";

fn text_of(message: &impl Message) -> String {
    String::from_utf8_lossy(&message.encode_to_vec()).into_owned()
}

/// Checks that the filter removes `SECRET` from a message with this full name, and returns the rest as text.
#[track_caller]
fn without_secret<M: Message + Default>(name: &str, message: &M) -> String {
    assert!(text_of(message).contains(SECRET));

    let visible = text_of(&visible_part(name, message));
    assert!(!visible.contains(SECRET), "{visible}");
    visible
}

fn secret_options() -> BTreeMap<String, String> {
    [("key".into(), SECRET.into())].into()
}

fn driver() -> wire::Driver {
    wire::Driver { name: "nfs".into(), options: secret_options() }
}

fn task_spec() -> wire::TaskSpec {
    let volume_options = VolumeOptions { driver_config: Some(driver()), ..Default::default() };
    let test = vec!["CMD-SHELL".into(), format!("redis-cli -a {SECRET}")];
    let container = wire::ContainerSpec {
        command: vec!["redis-server".into()],
        args: vec![SECRET.into()],
        healthcheck: Some(wire::HealthConfig { test, ..Default::default() }),
        env: vec![format!("PASSWORD={SECRET}=="), "PLAIN".into()],
        options: vec![format!("annotation=a={SECRET}"), format!("storage-opt=a={SECRET}")],
        pull_options: Some(PullOptions { registry_auth: SECRET.into() }),
        mounts: vec![wire::Mount { volume_options: Some(volume_options), ..Default::default() }],
        ..Default::default()
    };

    let runtime = Some(Runtime::Container(container));
    wire::TaskSpec { runtime, log_driver: Some(driver()), ..Default::default() }
}

fn task() -> wire::Task {
    let err = format!("dockerexec: unhealthy container: {SECRET}");
    wire::Task {
        status: Some(wire::TaskStatus { err, ..Default::default() }),
        spec: Some(task_spec()),
        log_driver: Some(driver()),
        ..Default::default()
    }
}

/// Returns the changes of a service, a config, the cluster and a task, each of which contains `SECRET`.
fn changes() -> wire::WatchMessage {
    let spec = Some(wire::ServiceSpec { task: Some(task_spec()), ..Default::default() });
    let stable = Some(StableSpec { workload: None, spec: spec.clone(), version: 1 }.into());
    let service = wire::Service { previous_spec: spec.clone(), spec, stable, ..Default::default() };

    let spec = Some(wire::ConfigSpec { data: SECRET.into(), ..Default::default() });
    let config = wire::Config { spec, ..Default::default() };

    let join_tokens = Some(wire::JoinTokens { worker: SECRET.into(), manager: SECRET.into() });
    let root_ca = Some(wire::RootCa { join_tokens, ..Default::default() });
    let cluster = wire::Cluster { root_ca, ..Default::default() };

    let objects = [
        Object::Service(service),
        Object::Config(config),
        Object::Cluster(cluster),
        Object::Task(task()),
    ];
    let events = objects.map(|object| {
        let object = Some(wire::Object { object: Some(object) });
        Event { action: 2, old_object: object.clone(), object }
    });
    wire::WatchMessage { events: events.into(), version: None }
}

#[test]
fn task_keeps_the_names_of_its_variables_and_the_summary_of_its_error() {
    let visible = without_secret("docker.swarmkit.v1.Task", &task());

    for kept in ["PASSWORD=", "PLAIN", "unhealthy container"] {
        assert!(visible.contains(kept), "{kept}: {visible}");
    }
}

#[test]
fn task_keeps_the_programs_of_its_command_and_its_health_check() {
    let visible = visible_part("docker.swarmkit.v1.TaskSpec", &task_spec());
    let container = visible.container().unwrap();

    assert_eq!(container.command, ["redis-server"]);
    assert_eq!(container.args, [""; 0]);
    assert_eq!(container.healthcheck.as_ref().unwrap().test, ["CMD-SHELL", "redis-cli"]);
}

#[test]
fn exits_of_a_container_lose_the_output_of_a_hook_and_nothing_else() {
    let status_with = |error: &str| {
        let exit = ContainerExit { code: -3, error: error.to_owned(), ..Default::default() };
        let restarts = ContainerRestarts {
            count: 2,
            attempts: [(7, 1)].into(),
            first_crash: Some(exit.clone()),
            last_exit: Some(exit),
            ..Default::default()
        };
        let container =
            wire::ContainerStatus { restarts: Some(restarts.into()), ..Default::default() };
        let runtime_status = Some(RuntimeStatus::Container(container));
        wire::TaskStatus { runtime_status, ..Default::default() }
    };

    let visible = of_task_status(&status_with(&format!("post_start[0] has failed: {SECRET}")));

    assert_eq!(visible, status_with("post_start[0] has failed"));
}

#[test]
fn field_without_a_rule_is_dropped() {
    let known = wire::ListTasksResponse { tasks: vec![wire::Task::default()] }.encode_to_vec();
    let mut response = known.clone();
    prost::encoding::string::encode(999, &SECRET.to_owned(), &mut response);

    let mut visible = Vec::new();
    ResponseFilter::ForViewer
        .apply(rpc::find(LIST_TASKS).unwrap(), &response, &mut visible)
        .unwrap();

    assert_eq!(visible, known);
}

#[test]
fn changes_have_no_confidential_value() {
    without_secret("docker.swarmkit.v1.WatchMessage", &changes());
}

#[test]
fn deployer_watches_all_but_the_tokens_of_the_cluster() {
    let mut changes = changes();

    select_for_operator(&mut changes, OperatorRole::Deployer);

    let have_secret = changes.events.iter().map(|event| text_of(event).contains(SECRET));
    assert_eq!(Vec::from_iter(have_secret), [true, true, false, true]);
}

#[test]
fn task_watches_only_the_kinds_of_dockers_events() {
    let mut changes = changes();

    select_for_task(&mut changes);

    let objects = changes.events.iter().flat_map(|event| &event.object);
    let are_kept = objects.map(|object| object.object.is_some());
    assert_eq!(Vec::from_iter(are_kept), [true, true, false, false]);
}

#[test]
fn volume_has_no_values_of_options_and_no_error_of_its_plugin() {
    let mount_flags = vec![format!("password={SECRET}")];
    let mount = wire::volume_access_mode::MountVolume { mount_flags, ..Default::default() };
    let access_type = Some(AccessType::Mount(mount));
    let access_mode = Some(wire::VolumeAccessMode { access_type, ..Default::default() });
    let volume = wire::Volume {
        spec: Some(wire::VolumeSpec { access_mode, driver: Some(driver()), ..Default::default() }),
        message: format!("error creating volume: wrong password {SECRET}"),
        ..Default::default()
    };

    without_secret("docker.swarmkit.v1.Volume", &volume);
}

#[test]
fn annotations_have_no_values_in_the_label_with_the_options() {
    let options = format!("annotation=key={SECRET};shm-size=1");
    let labels = [("swarm.container-options".into(), options)].into();
    let annotations = Some(wire::Annotations { labels, ..Default::default() });
    let task = wire::Task { service_annotations: annotations.clone(), ..Default::default() };
    let spec = wire::ServiceSpec { annotations, ..Default::default() };

    for visible in [
        without_secret("docker.swarmkit.v1.Task", &task),
        without_secret("docker.swarmkit.v1.ServiceSpec", &spec),
    ] {
        assert!(visible.contains("annotation=key=;shm-size=1"), "{visible}");
    }
}

#[test]
fn last_end_in_an_explanation_has_no_cause() {
    let error = format!("cannot mount: password={SECRET}");
    let last_end = Some(TaskEnd { error, ..Default::default() });
    let task = TaskExplanation { last_end, ..Default::default() };
    let response = ExplainResponse { tasks: vec![task], ..Default::default() };

    let visible = without_secret("swarm.v1.ExplainResponse", &response);

    assert!(visible.contains("cannot mount"), "{visible}");
}

#[test]
fn options_of_networks_have_no_values_wherever_they_appear() {
    let ipam = Some(wire::IpamOptions { driver: Some(driver()), ..Default::default() });
    let spec = Some(wire::NetworkSpec {
        driver_config: Some(driver()),
        ipam: ipam.clone(),
        ..Default::default()
    });
    let network = wire::Network { spec, ipam, driver_state: Some(driver()), ..Default::default() };
    let attachment = wire::NetworkAttachment {
        network: Some(network.clone()),
        driver_attachment_opts: secret_options(),
        ..Default::default()
    };
    let task = wire::Task { networks: vec![attachment.clone()], ..Default::default() };
    let node = wire::Node { attachments: vec![attachment], ..Default::default() };

    for visible in [
        without_secret("docker.swarmkit.v1.Network", &network),
        without_secret("docker.swarmkit.v1.Task", &task),
        without_secret("docker.swarmkit.v1.Node", &node),
    ] {
        assert!(visible.contains("key"), "{visible}");
    }
}

proptest! {
    #[test]
    fn no_damaged_response_makes_the_filter_panic(
        position in any::<prop::sample::Index>(),
        damage in any::<Vec<u8>>(),
    ) {
        let mut response = wire::ListTasksResponse { tasks: vec![task()] }.encode_to_vec();
        let rest = response.split_off(position.index(response.len()));
        response.extend(damage);
        response.extend(rest);

        ResponseFilter::ForViewer.apply(rpc::find(LIST_TASKS).unwrap(), &response, &mut Vec::new()).ok();
    }
}
