//! What the nodes answer for the challenge names of wildcards, and when they leave port 53 alone.

use std::net::IpAddr;

use actors_runtime::environment::stable_hash;
use actors_state::store::View;
use protocol::{
    http::wildcard::DNS_PORT,
    image,
    objects::Service,
    swarm::{HostCertificate, HttpRoute},
    wire::{ContainerSpec, PortConfig},
};

use super::settings;

/// Returns the TXT record that every challenge name has. A resolver that finds it has reached the nodes of this cluster.
pub fn cluster_text(view: &View) -> String {
    let cluster_id = view.default_cluster().map(|cluster| cluster.id.as_str());

    format!("swarm-cluster={:016x}", stable_hash(cluster_id))
}

/// Returns a service that needs port 53 of the nodes' addresses for itself.
pub fn service_on_dns_port(view: &View) -> Option<&Service> {
    view.services().map(AsRef::as_ref).find(|service| needs_dns_port(service))
}

fn needs_dns_port(service: &Service) -> bool {
    let instructions =
        service.spec.container().map(ContainerSpec::instructions).unwrap_or_default();
    let is_only_on_loopback = |port: &PortConfig| {
        let limits =
            Vec::from_iter(instructions.port_addresses().filter(|limit| limit.is_for(port)));
        !limits.is_empty()
            && limits
                .iter()
                .all(|limit| limit.address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
    };

    let mut ports = service.spec.ports().iter();
    ports.any(|port| port.published_port == u32::from(DNS_PORT) && !is_only_on_loopback(port))
}

/// Whether the tasks of a service can open any port of their node without publishing it.
fn uses_network_of_host(view: &View, service: &Service) -> bool {
    let is_process =
        service.spec.container().is_some_and(|container| image::is_host(&container.image));
    let attachments = service.spec.task.iter().flat_map(|task| &task.networks);
    let networks = attachments.filter_map(|wanted| view.network(&wanted.target.as_str().into()));
    let mut drivers =
        networks.filter_map(|network| network.body.spec.as_ref()?.driver_config.as_ref());

    is_process || drivers.any(|driver| driver.name == "host")
}

/// Returns the TXT records for a wildcard without a secret; none if the nodes are not to answer for it now.
pub(super) fn dns_texts(view: &View, route: &HttpRoute, stored: &HostCertificate) -> Vec<String> {
    let is_ordered =
        !route.is_signed_locally() && settings(view).directory_for(&route.host).is_some();
    if !is_ordered || service_on_dns_port(view).is_some() {
        return Vec::new();
    }

    // Such a service may want the port at any time, so the nodes borrow it only for the seconds of an attempt.
    if !stored.needs_dns_answers
        && view.services().any(|service| uses_network_of_host(view, service))
    {
        return Vec::new();
    }

    let proof = stored
        .order
        .as_ref()
        .map(|order| order.challenge.clone())
        .filter(|proof| !proof.is_empty());
    [cluster_text(view)].into_iter().chain(proof).collect()
}

#[cfg(test)]
mod tests {
    use protocol::{container_option::Instruction, wire};

    use super::*;

    fn service_with_port(published_port: u32, addresses: &[&str]) -> Service {
        let port = PortConfig { published_port, target_port: 53, ..Default::default() };
        let mut container = ContainerSpec::default();
        for address in addresses {
            container.add_instruction(Instruction::PortAddress { port: &port, address }).unwrap();
        }

        let runtime = Some(wire::task_spec::Runtime::Container(container));
        let spec = wire::ServiceSpec {
            task: Some(wire::TaskSpec { runtime, ..Default::default() }),
            endpoint: Some(wire::EndpointSpec { ports: vec![port], ..Default::default() }),
            ..Default::default()
        };
        wire::Service { spec: Some(spec), ..Default::default() }.into()
    }

    #[test]
    fn published_port_53_is_needed_unless_all_its_addresses_are_on_loopback() {
        assert!(needs_dns_port(&service_with_port(53, &[])));
        assert!(needs_dns_port(&service_with_port(53, &["127.0.0.1", "192.168.1.5"])));

        assert!(!needs_dns_port(&service_with_port(53, &["127.0.0.1", "::1"])));
        assert!(!needs_dns_port(&service_with_port(5353, &[])));
    }
}
