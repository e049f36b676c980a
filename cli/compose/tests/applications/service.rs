//! Compares the spec of one service with Compose's JSON, for the keys that stacks lack or read differently.
//! `cli/compose/tests/cases` compares the other keys with Docker's requests.
//!
//! `project` is Compose's whole JSON, `theirs` is the part for one service or mount, and `ours` comes from the
//! spec.

use std::{collections::BTreeSet, path::Path};

use protocol::{
    container_option::OPTIONS,
    device::DeviceMapping,
    swarm::Sticky,
    wire::{ContainerSpec, ServiceSpec, TaskSpec},
};
use serde_json::Value;

/// Checks the spec of the service that has `key` in `project`, which is the output of Compose.
pub(super) fn check(key: &str, project: &Value, spec: &ServiceSpec) {
    let theirs = &project["services"][key];
    let task = spec.task.as_ref().expect("a task");
    let container = task.container().expect("a container");

    check_environment(theirs, container);
    check_options(theirs, container);
    check_port_addresses(theirs, container);
    check_networks(key, project, task);
    for mount in items(&theirs["volumes"]) {
        check_mount(mount, project, task);
    }

    let reserves_devices = theirs["deploy"]["resources"]["reservations"]["devices"].is_array();
    assert_eq!(task.engine_flags().gpus().is_some(), reserves_devices);
}

/// Checks that a container has exactly the variables that Compose has found.
fn check_environment(theirs: &Value, container: &ContainerSpec) {
    let expected = entries(&theirs["environment"]).map(|(name, value)| {
        if value.is_null() { name.clone() } else { format!("{name}={}", text(value)) }
    });

    assert_eq!(BTreeSet::from_iter(container.env.clone()), expected.collect());
}

/// Checks the keys that become container options. In these projects, only `devices` is a list.
fn check_options(theirs: &Value, container: &ContainerSpec) {
    let device_text = |device: &Value| {
        ["source", "target", "permissions"].map(|key| text(&device[key])).join(":")
    };

    for option in OPTIONS {
        let Some(value) = theirs.get(option.compose_key) else { continue };
        let expected: BTreeSet<_> = match value.as_array() {
            Some(devices) => devices.iter().map(device_text).collect(),
            None => [text(value)].into(),
        };

        let ours: BTreeSet<_> = container.option(option.name).map(with_device_defaults).collect();
        assert_eq!(ours, expected);
    }
}

/// Spells out the target and the permissions of a device, as Compose does. Other values stay as they are.
fn with_device_defaults(value: &str) -> String {
    let Some(mapping) = DeviceMapping::parse(value) else { return value.to_owned() };
    [mapping.on_node, mapping.in_container, mapping.permissions].join(":")
}

/// Checks that each port with a `host_ip` is limited to that address.
fn check_port_addresses(theirs: &Value, container: &ContainerSpec) {
    let expected: Vec<_> =
        items(&theirs["ports"]).filter_map(|port| port["host_ip"].as_str()).collect();
    let ours: Vec<_> =
        container.instructions().port_addresses().map(|limit| limit.address).collect();

    assert_eq!(ours, expected);
}

/// Checks that a task has the mount `theirs` of Compose's output. If the mount is a volume, the task must also be
/// bound to the node that has the data.
fn check_mount(theirs: &Value, project: &Value, task: &TaskSpec) {
    let target = text(&theirs["target"]);
    let mounts = &task.container().expect("a container").mounts;
    let ours = mounts
        .iter()
        .find(|mount| Path::new(&mount.target) == Path::new(&target))
        .expect("the target is mounted");

    // The source is the full name of a named volume, or the path of a bind mount. An anonymous volume has no source
    // under Compose, so there is nothing to compare.
    let volume_name = project["volumes"][text(&theirs["source"])]["name"].as_str();
    if let Some(source) = volume_name.or(theirs["source"].as_str()) {
        assert_eq!(Path::new(&ours.source), Path::new(source));
    }
    assert_eq!(ours.readonly, theirs["read_only"] == true);

    if theirs["type"] == "volume" {
        assert!(ours.binds());
        assert_eq!(task.sticky(), Sticky::Require);
    }
}

/// Checks that a service joins each of its networks with all its names, and with its fixed address.
fn check_networks(key: &str, project: &Value, task: &TaskSpec) {
    for (network, options) in entries(&project["services"][key]["networks"]) {
        let network_name = &project["networks"][network]["name"];
        let ours = task
            .networks
            .iter()
            .find(|attachment| *network_name == attachment.target)
            .expect("the network is joined");

        for name in dns_names(key, project) {
            assert!(ours.aliases.iter().any(|alias| alias == name), "{name}");
        }
        assert_eq!(ours.addresses, Vec::from_iter(options["ipv4_address"].as_str()));
    }
}

/// Returns the names that reach a service under Compose: its key, its container name, and aliases in `links`.
fn dns_names<'p>(key: &'p str, project: &'p Value) -> Vec<&'p str> {
    let mut names = vec![key];
    names.extend(project["services"][key]["container_name"].as_str());

    let links = entries(&project["services"]).flat_map(|(_, service)| items(&service["links"]));
    for link in links.filter_map(Value::as_str) {
        if let Some((linked, alias)) = link.split_once(':')
            && linked == key
        {
            names.push(alias);
        }
    }
    names
}

/// Returns a scalar as text. Compose prints each `$` twice, so that its output can be read again.
fn text(value: &Value) -> String {
    value.as_str().map_or(value.to_string(), |escaped| escaped.replace("$$", "$"))
}

/// Returns the items of a list that may be absent.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the entries of an object that may be absent.
pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
