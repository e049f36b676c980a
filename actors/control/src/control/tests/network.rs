//! What is stored of new networks, which networks can be removed, and their list.

use std::sync::Arc;

use protocol::{
    objects::{Network, Service, Task, TaskState, TaskStatus},
    wire::{
        self, Driver, EndpointSpec, IpamOptions, ListNetworksRequest, NetworkAttachmentConfig,
        NetworkSpec, PortConfig, ServiceSpec, TaskSpec, list_networks_request,
    },
};

use super::{View, named, refusal, spec, task, write};
use crate::control::{Error, list, logic::network, validate::ValidNetwork};

fn attached(id: &str) -> Vec<NetworkAttachmentConfig> {
    vec![NetworkAttachmentConfig { target: id.to_owned(), ..NetworkAttachmentConfig::default() }]
}

fn stored(id: &str, change: impl FnOnce(&mut NetworkSpec)) -> Network {
    let mut spec = NetworkSpec { annotations: Some(named(id)), ..NetworkSpec::default() };
    change(&mut spec);
    wire::Network { id: id.to_owned(), spec: Some(spec), ..wire::Network::default() }.into()
}

fn service(id: &str, mut spec: ServiceSpec) -> Service {
    spec.annotations = Some(named(id));
    wire::Service { id: id.to_owned(), spec: Some(spec), ..wire::Service::default() }.into()
}

/// A task that should run until its observed state is `state`.
fn running(id: &str, network: &str, state: TaskState) -> Task {
    let spec = TaskSpec { networks: attached(network), ..TaskSpec::default() };
    Task {
        id: id.into(),
        spec: Arc::new(spec),
        desired_state: TaskState::RUNNING,
        status: TaskStatus { state, ..TaskStatus::default() },
        ..Task::default()
    }
}

/// One network for each reason not to remove it, and two that nothing uses.
#[expect(deprecated, reason = "the field of old clients")]
fn cluster() -> View {
    write(&View::default(), |transaction| {
        transaction.create(stored("bridge", |spec| {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.insert("com.docker.swarm.predefined".to_owned(), "true".to_owned());
        }))?;
        transaction.create(stored("ingress", |spec| spec.ingress = true))?;
        for id in ["front", "back", "old", "left", "free"] {
            transaction.create(stored(id, |_| {}))?;
        }
        transaction.create(service("s1", task(|task| task.networks = attached("front"))))?;
        transaction.create(service("s2", spec(|spec| spec.networks = attached("back"))))?;
        let ports = vec![PortConfig::default()];
        let endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
        transaction.create(service("s3", spec(|spec| spec.endpoint = endpoint)))?;
        transaction.create(running("t1", "old", TaskState::RUNNING))?;
        let orphan = running("t3", "left", TaskState::RUNNING);
        transaction.create(Task { service_id: "removed".into(), ..orphan })?;
        transaction.create(running("t2", "left", TaskState::FAILED))
    })
    .unwrap()
}

fn remove(view: &View, id: &str) -> Result<View, Error> {
    network::check_unused(view, id)?;
    write(view, |transaction| network::remove(transaction, id))
}

#[test]
fn network_in_use_cannot_be_removed() {
    let view = cluster();
    for (id, expected) in [
        ("", "IA: invalid argument"),
        ("n9", "NF: network n9 not found"),
        (
            "bridge",
            "FP: network bridge (bridge) is a swarm predefined network and cannot be removed",
        ),
        ("ingress", "FP: ingress network cannot be removed because service s3 depends on it"),
        ("front", "FP: network front is in use by service s1"),
        ("back", "FP: network back is in use by service s2"),
        ("old", "FP: network old is in use by task t1"),
        ("left", "done"),
        ("free", "done"),
    ] {
        let outcome = remove(&view, id).map_or_else(|error| refusal(&error), |_| "done".to_owned());
        assert_eq!(outcome, expected, "{id}");
    }
    let removed = remove(&view, "free").unwrap();
    assert_eq!(removed.networks().count(), view.networks().count() - 1);
}

#[test]
fn driver_names_are_stored_in_lower_case() {
    let driver = |name: &str| Some(Driver { name: name.to_owned(), ..Driver::default() });
    let spec = NetworkSpec {
        annotations: Some(named("web")),
        driver_config: driver("Overlay"),
        ipam: Some(IpamOptions { driver: driver("DEFAULT"), configs: Vec::new() }),
        ..NetworkSpec::default()
    };
    let spec = ValidNetwork::try_from(Some(spec)).unwrap().into_spec();
    assert_eq!(spec.driver_config, driver("overlay"));
    assert_eq!(spec.ipam.unwrap().driver, driver("default"));
}

#[test]
fn network_that_would_make_its_tasks_large_is_refused() {
    let mut annotations = named("web");
    annotations.labels = [("key".to_owned(), "x".repeat(16 * 1024))].into();
    let spec = NetworkSpec { annotations: Some(annotations), ..NetworkSpec::default() };
    let error = refusal(&ValidNetwork::try_from(Some(spec)).unwrap_err());
    assert!(error.starts_with("IA: the spec is too large: "), "{error}");
    assert!(error.ends_with(" bytes, and at most 16384 are possible"), "{error}");
}

#[test]
fn networks_are_listed_by_all_filters() {
    let view = cluster();
    let list = |names: &[&str], id_prefixes: &[&str]| {
        let strings = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect();
        let (names, id_prefixes) = (strings(names), strings(id_prefixes));
        let filters = list_networks_request::Filters { names, id_prefixes, ..Default::default() };
        let request = ListNetworksRequest { filters: Some(filters), appdata: None };
        let found = list::networks(&view, &request);
        found.into_iter().map(|network| network.id.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(list(&[], &[]).len(), view.networks().count());
    assert_eq!(list(&["old", "bridge", "OLD"], &[]), ["old", "bridge"]);
    assert_eq!(list(&["old", "bridge"], &["b"]), ["bridge"]);
}
