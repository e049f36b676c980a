//! Merges a later file into an earlier one, and a service into the one that it extends.

use std::collections::BTreeSet;

use protocol::device::DeviceMapping;

use crate::{
    extension::{BACKUP_KEY, EXTENSION_KEY, WRITERS_KEY},
    tree::{MergeTag, Node, Value},
};

/// Merges the top level of two files. Compose also merges the definitions of networks, volumes, secrets and
/// configs; in a stack, the later definition replaces the earlier one.
pub(super) fn files(base: &mut Node, over: Node, is_compose: bool) {
    entries(base, over, |section, base, over| match section {
        "services" => entries(base, over, |_, base, over| {
            if !is_compose {
                remove_overridden_variables(base, &over);
            }
            service(base, over, is_compose);
        }),
        _ if is_compose => entries(base, over, |_, base, over| definition(base, over)),
        _ => entries(base, over, |_, base, over| *base = over),
    });
}

/// Removes from the `environment` of the earlier service, `base`, each variable that the `env_file` of the later
/// service sets. The later value must win, because Docker folds `env_file` into `environment` before it merges
/// files.
fn remove_overridden_variables(base: &mut Node, over: &Node) {
    let Some(later) = over.get("env_file").and_then(Node::as_map) else { return };
    let Some(environment) = base.get_mut("environment") else { return };

    for name in later.keys() {
        environment.remove(name);
    }
}

/// Merges a later definition of a network, volume, secret or config (`over`) into the earlier one. The earlier
/// subnets are removed first if `over` has its own, so that the network does not get both lists.
fn definition(base: &mut Node, over: Node) {
    let has_subnets = over.get("ipam").is_some_and(|ipam| ipam.get("config").is_some());
    if has_subnets && let Some(ipam) = base.get_mut("ipam") {
        ipam.remove("config");
    }

    values(base, over);
}

/// Merges two definitions of a service.
pub(super) fn service(base: &mut Node, over: Node, is_compose: bool) {
    let had_volumes = base.get("volumes").is_some();
    entries(base, over, |key, base, over| match key {
        "ports" if is_compose => items(base, over, project_port_identity),
        "secrets" | "configs" if is_compose => items(base, over, payload_target),
        "volumes" if is_compose => {
            items(base, over, |mount| mount.text_of("target").trim_end_matches('/').to_owned());
        }
        "devices" if is_compose => items(base, over, device_target),
        "command" | "entrypoint" => *base = over,
        "environment" | "healthcheck" | "labels" | "sysctls" | "ulimits" => {
            entries(base, over, |_, base, over| *base = over);
        }
        "networks" => entries(base, over, |_, base, over| {
            if over.get("aliases").is_some() && !is_compose {
                base.remove("aliases");
            }
            values(base, over);
        }),
        "logging" => {
            let drivers = [base.text_of("driver"), over.text_of("driver")];
            match drivers.contains(&"") || drivers[0] == drivers[1] {
                true => values(base, over),
                false => *base = over,
            }
        }
        EXTENSION_KEY => entries(base, over, |key, base, over| match key {
            BACKUP_KEY => backup(base, over),
            _ => values(base, over),
        }),
        "ports" => items(base, over, port_identity),
        "volumes" => items(base, over, |item| item.text_of("target").to_owned()),
        "secrets" | "configs" => items(base, over, |item| item.text_of("source").to_owned()),
        _ => values(base, over),
    });
    if let Some(Node { value: Value::List(volumes), .. }) = base.get_mut("volumes")
        && had_volumes
    {
        volumes.sort_by(|one, other| one.text_of("target").cmp(other.text_of("target")));
    }
}

/// Identifies a port in a merge as Compose does: a port with another address or target is another port.
fn project_port_identity(port: &Node) -> String {
    format!("{} {} {}", port.text_of("host_ip"), port.text_of("target"), port_identity(port))
}

/// Identifies a secret or config of a service in a merge by its target, which defaults to its source.
fn payload_target(reference: &Node) -> String {
    let target = reference.get("target").and_then(Node::as_text);
    target.unwrap_or(reference.text_of("source")).to_owned()
}

/// Identifies a device in a merge by its path in the container, or else by its CDI name.
fn device_target(item: &Node) -> String {
    let text = item.as_text().unwrap_or_default();
    match DeviceMapping::parse(text) {
        Some(mapping) => mapping.in_container.to_owned(),
        None => text.to_owned(),
    }
}

fn port_identity(port: &Node) -> String {
    let protocol = port.text_of("protocol").to_lowercase();
    let protocol = if protocol.is_empty() { "tcp" } else { &protocol };
    match port.text_of("published") {
        "" | "0" => format!(":{}/{protocol}", port.text_of("target")),
        published => format!("{published}/{protocol}"),
    }
}

/// Merges two values of `x-swarm.backup`. A later command replaces an earlier one, and a word stands for the key `writers`.
fn backup(base: &mut Node, over: Node) {
    let as_mapping = |value: Node| match value.as_text() {
        Some(word) => value.with_fields([(WRITERS_KEY, word)]),
        None => value,
    };

    if base.as_map().is_none() && over.as_map().is_none() {
        return values(base, over);
    }
    *base = as_mapping(base.clone());
    entries(base, as_mapping(over), |_, base, over| *base = over);
}

/// Merges mappings by key and appends lists. Any other value replaces the earlier one.
fn values(base: &mut Node, over: Node) {
    if let (Value::List(earlier), Value::List(later)) = (&mut base.value, &over.value) {
        earlier.extend(later.iter().cloned());
    } else {
        entries(base, over, |_, base, over| values(base, over));
    }
}

/// Merges two mappings, with `both` for the keys that both have.
fn entries(base: &mut Node, over: Node, both: impl Fn(&str, &mut Node, Node)) {
    match (&mut base.value, over) {
        (Value::Map(earlier), Node { value: Value::Map(later), .. }) => {
            for (key, over) in later {
                match earlier.get_mut(&key) {
                    Some(base) if over.tag == MergeTag::Merge && base.tag != MergeTag::Reset => {
                        both(&key, base, over);
                    }
                    Some(_) | None => drop(earlier.insert(key, over)),
                }
            }
        }
        (Value::Map(_), Node { value: Value::Null, .. }) | (Value::Fault(_), _) => {}
        (_, over) => *base = over,
    }
}

/// Appends a list whose items replace earlier ones with the same identity.
fn items(base: &mut Node, over: Node, identity: impl Fn(&Node) -> String) {
    if let (Value::List(earlier), Value::List(later)) = (&mut base.value, &over.value) {
        let replaced: BTreeSet<_> = later.iter().map(&identity).collect();
        earlier.retain(|item| !replaced.contains(&identity(item)));
    }
    values(base, over);
}

/// Removes the values that are reset, once nothing is left to merge.
pub(super) fn remove_reset(node: &mut Node) {
    node.tag = MergeTag::Merge;
    match &mut node.value {
        Value::Map(entries) => {
            entries.retain(|_, child| child.tag != MergeTag::Reset);
            entries.values_mut().for_each(remove_reset);
        }
        Value::List(items) => {
            items.retain(|item| item.tag != MergeTag::Reset);
            items.iter_mut().for_each(remove_reset);
        }
        Value::Null | Value::Scalar { .. } | Value::Fault(_) => {}
    }
}
