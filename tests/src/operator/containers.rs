//! Turns services into containers with overlay networks and ports in ingress mode.

use actors::{
    control::{Error, logic::network, validate::ValidNetwork},
    store::Transaction,
};
use protocol::{
    id::NetworkId,
    wire::{
        Annotations, NetworkAttachmentConfig, NetworkSpec, PortConfig, ServiceSpec,
        endpoint_spec::ResolutionMode,
    },
};
use rand::{RngExt, rngs::StdRng};

/// The IDs and names of the networks.
const NETWORKS: [&str; 3] = ["front", "back", "data"];

/// The ports of containers. The allocator selects the published ones.
const TARGET_PORTS: [u32; 2] = [80, 443];

/// Makes most specs those of containers, with any of the networks and ports.
pub(super) fn draw(random: &mut StdRng, spec: &mut ServiceSpec) {
    if random.random_bool(0.15) {
        return;
    }
    let task = spec.task.get_or_insert_default();
    if let Some(container) = task.container_mut() {
        "web".clone_into(&mut container.image);
    }
    let networks = NETWORKS.into_iter().filter(|_| random.random_bool(0.4));
    let attach = |id: &str| NetworkAttachmentConfig { target: id.into(), ..Default::default() };
    task.networks = networks.map(attach).collect();
    let endpoint = spec.endpoint.get_or_insert_default();
    if random.random_bool(0.25) {
        return endpoint.set_mode(ResolutionMode::Dnsrr);
    }
    let ports = TARGET_PORTS.into_iter().filter(|_| random.random_bool(0.4));
    endpoint
        .ports
        .extend(ports.map(|target_port| PortConfig { target_port, ..Default::default() }));
}

/// Creates the networks of a spec that do not exist. The service is then written before the allocator has
/// seen them, as in the deployment of a stack.
pub(super) fn create_networks(tx: &mut Transaction, spec: &ServiceSpec) -> Result<(), Error> {
    for attachment in spec.task.iter().flat_map(|task| &task.networks) {
        let id = NetworkId::from(attachment.target.as_str());
        if tx.network(&id).is_none() {
            let annotations = Some(Annotations { name: id.to_string(), ..Default::default() });
            let spec = NetworkSpec { annotations, ..Default::default() };
            network::create(tx, &id, ValidNetwork::try_from(Some(spec))?)?;
        }
    }
    Ok(())
}
