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

/// Returns where the engine listens for a port: on each IP address to which the spec limits the port, such as
/// `127.0.0.1`, or else on all addresses. A published port of 0 lets the engine choose the number.
fn bindings_of(task: &wire::Task, port: &wire::PortConfig) -> Vec<PortBinding> {
    let host_port = (port.published_port != 0).then(|| port.published_port.to_string());
    let binding = |host_ip| PortBinding { host_ip, host_port: host_port.clone() };

    let limits = task.instructions().port_addresses().filter(|limit| limit.is_for(port));
    let limited = Vec::from_iter(limits.map(|limit| binding(Some(limit.address.to_owned()))));
    if limited.is_empty() { vec![binding(None)] } else { limited }
}
