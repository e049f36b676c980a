//! Translates the ports that are published on the node of the task.

use std::collections::BTreeMap;

use bollard::models::PortBinding;
use protocol::wire::{self, port_config::PublishMode};

/// Returns the bindings of each port of the container, such as `80/tcp`. The engine chooses a host
/// port if the spec does not.
pub(super) fn port_bindings(task: &wire::Task) -> BTreeMap<String, Vec<PortBinding>> {
    let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let mut bindings = BTreeMap::<String, Vec<PortBinding>>::new();
    for port in ports.filter(|port| port.publish_mode() == PublishMode::Host) {
        let protocol = port.protocol().as_str_name().to_lowercase();
        let container_port = format!("{}/{protocol}", port.target_port);
        bindings.entry(container_port).or_default().extend(bindings_of(task, port));
    }
    bindings
}

/// Returns one binding for each address to which a port is limited, or else one for all addresses.
fn bindings_of(task: &wire::Task, port: &wire::PortConfig) -> Vec<PortBinding> {
    let host_port = (port.published_port != 0).then(|| port.published_port.to_string());
    let binding = |host_ip| PortBinding { host_ip, host_port: host_port.clone() };

    let limits = task.instructions().port_addresses().filter(|limit| limit.is_for(port));
    let limited = Vec::from_iter(limits.map(|limit| binding(Some(limit.address.to_owned()))));
    if limited.is_empty() { vec![binding(None)] } else { limited }
}
