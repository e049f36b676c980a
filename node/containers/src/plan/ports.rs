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
        let host_port = (port.published_port != 0).then(|| port.published_port.to_string());
        let binding = PortBinding { host_port, ..PortBinding::default() };
        bindings.entry(format!("{}/{protocol}", port.target_port)).or_default().push(binding);
    }
    bindings
}
