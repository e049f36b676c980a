//! Replaces what a stack needs from outside, because a simulated cluster has no external objects and no plugins.

use std::mem;

use compose::{Declared, NAMESPACE_LABEL, PayloadSet, Stack};
use protocol::wire::{Annotations, NetworkSpec, SecretSpec, mount::Type};

/// The data of a secret or config that is not in the files.
const PLACEHOLDER: &[u8] = b"simulated";

/// Makes all networks plain overlays of the stack, gives it all its secrets and configs, and drops its cluster volumes.
pub(super) fn add(stack: &mut Stack) {
    for Declared { place, value: name } in mem::take(&mut stack.external_networks) {
        let value = NetworkSpec { annotations: Some(own(name, &stack.name)), ..Default::default() };
        stack.networks.push(Declared { place, value });
    }
    // A service with `network_mode: host` names a network that every real cluster has.
    for service in &stack.services {
        let mut attachments = service.spec.task.iter().flat_map(|task| &task.networks);
        let is_declared = |network: &Declared<NetworkSpec>| {
            network.value.annotations.as_ref().is_some_and(|annotations| annotations.name == "host")
        };
        if attachments.any(|network| network.target == "host")
            && !stack.networks.iter().any(is_declared)
        {
            let value = NetworkSpec {
                annotations: Some(own("host".into(), &stack.name)),
                ..Default::default()
            };
            stack.networks.push(Declared { place: service.place.clone(), value });
        }
    }
    for network in &mut stack.networks {
        network.value.driver_config = None;
    }

    add_payloads(&mut stack.secrets, &stack.name);
    add_payloads(&mut stack.configs, &stack.name);

    for container in stack.services.iter_mut().filter_map(|service| service.spec.container_mut()) {
        container.mounts.retain(|mount| mount.r#type() != Type::Cluster);
    }
}

fn add_payloads(set: &mut PayloadSet, stack: &str) {
    for Declared { place, value: name } in mem::take(&mut set.external) {
        let value = SecretSpec { annotations: Some(own(name, stack)), ..Default::default() };
        set.own.push(Declared { place, value });
    }

    for spec in set.own.iter_mut().map(|declared| &mut declared.value) {
        spec.driver = None;
        if spec.data.is_empty() {
            spec.data = PLACEHOLDER.into();
        }
    }
}

/// Returns the annotations of an object that belongs to a stack.
fn own(name: String, stack: &str) -> Annotations {
    let labels = [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
    Annotations { name, labels, ..Default::default() }
}
