//! `interface_name` and `mac_address` of a project's service.

use protocol::wire::ServiceSpec;

use super::scope::StackScope;
use crate::{
    diagnostic::Result,
    tree::{Field, Node},
};

const NEEDS_NEW_ENGINE: &str =
    "this key has an effect only on nodes with Docker Engine 28 or later";

pub(super) fn add(
    service: &Node,
    spec: &mut ServiceSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    // The address of the service belongs to its first network.
    if let Some(address) = service.get("mac_address") {
        match spec.task.as_ref().and_then(|task| task.networks.first()).cloned() {
            Some(first) => set_mac_address(address, &first.target, spec, scope)?,
            None => scope.ignore(Field(Some(address)), "the service has no network of the project"),
        }
    }

    for (key, options) in Field(service.get("networks")).entries()? {
        let name = options.get("interface_name");
        let address = options.get("mac_address");
        if name.or(address).is_none() {
            continue;
        }
        let network = scope.resolve("networks", key, options)?.name;
        let network = scope.without_dots(network);

        if let Some(address) = address {
            set_mac_address(address, &network, spec, scope)?;
        }
        if let Some((name, container)) = name.zip(spec.container_mut()) {
            container.set_interface_name(&network, name.text()?);
            scope.warn(name, NEEDS_NEW_ENGINE);
        }
    }
    Ok(())
}

fn set_mac_address(
    address: &Node,
    network: &str,
    spec: &mut ServiceSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    let has_one_task = spec.replicas_max().is_some_and(|replicas| replicas <= 1)
        && !spec.has_start_first_order()
        && !spec.uses_canaries();

    if let Some(container) = spec.container_mut().filter(|_| has_one_task) {
        container.set_mac_address(network, address.text()?);
        scope.warn(address, NEEDS_NEW_ENGINE);
    } else {
        scope.ignore(Field(Some(address)), "it needs one replica and the order stop-first");
    }
    Ok(())
}
