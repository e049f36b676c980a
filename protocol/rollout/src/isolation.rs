//! The *isolation* of a service is the addresses of its ports, the ports of databases that it does not publish, and `network_mode: none`. This module finds what a rollback
//! would lift, and carries it over into the spec of an automatic rollback.

use protocol::{
    container_option::{Instruction, NETWORK_OF, PORT_ADDRESS},
    database_port::open_ports,
    finding::{Finding, FindingCode},
    image::is_host,
    wire::{PortConfig, ServiceSpec, TaskSpec, port_config::PublishMode},
};

/// Names what the `restored` spec of a service opens although the `present` one does not.
pub fn lifted(present: &ServiceSpec, restored: &ServiceSpec) -> Option<Finding> {
    let lost = describe_loss(present, restored)?;

    let finding =
        FindingCode::RestrictionRemoved.of_service(present.name(), format!("loses {lost}"));
    Some(
        finding
            .with_remedy("to keep that, add it to the earlier compose file, and deploy that file"),
    )
}

/// Gives the `restored` spec of a service the isolation of the `present` one, and names what it has lacked.
pub fn keep(present: &ServiceSpec, restored: &mut ServiceSpec) -> Option<Finding> {
    let kept = describe_loss(present, restored)?;
    // A process can have no container options.
    restored.container().filter(|container| !is_host(&container.image))?;

    if regains_network(present, restored) {
        disconnect(restored);
    } else {
        limit_ports(present, restored);
        close_database_ports(present, restored);
    }

    let statement = format!("the rollback keeps {kept}");
    let finding = FindingCode::RestrictionKept.of_service(present.name(), statement);
    Some(finding.with_remedy("to lift that, deploy the service without it"))
}

fn describe_loss(present: &ServiceSpec, restored: &ServiceSpec) -> Option<String> {
    if regains_network(present, restored) {
        return Some("`network_mode: none`".to_owned());
    }

    let lost_address = restored.ports().iter().find_map(|port| {
        let address = *lost_addresses(present, restored, port).first()?;
        Some(format!("the address {address} of its port {}", port.target_port))
    });
    lost_address.or_else(|| {
        let target = reopened_database_ports(present, restored).into_iter().next()?;
        Some(format!("the restriction that its port {target} is not published"))
    })
}

/// Returns the usual ports of databases that the `restored` spec opens to everyone, and the `present` one does not publish.
fn reopened_database_ports(present: &ServiceSpec, restored: &ServiceSpec) -> Vec<u32> {
    let is_published =
        |target: &u32| present.ports().iter().any(|port| port.target_port == *target);

    open_ports(restored).map(|port| port.target).filter(|target| !is_published(target)).collect()
}

fn close_database_ports(present: &ServiceSpec, restored: &mut ServiceSpec) {
    let targets = reopened_database_ports(present, restored);

    if let Some(endpoint) = &mut restored.endpoint {
        endpoint.ports.retain(|port| !targets.contains(&port.target_port));
    }
}

fn regains_network(present: &ServiceSpec, restored: &ServiceSpec) -> bool {
    let is_disabled = |task: &TaskSpec| task.engine_flags().is_network_disabled();

    present.task.as_ref().is_some_and(is_disabled)
        && !restored.task.as_ref().is_some_and(is_disabled)
}

/// Returns the present addresses of the target of a `restored` port, if the rollback would open that target on all addresses.
fn lost_addresses<'p>(
    present: &'p ServiceSpec,
    restored: &ServiceSpec,
    port: &PortConfig,
) -> Vec<&'p str> {
    let has_same_target = |other: &&PortConfig| {
        (other.target_port, other.protocol) == (port.target_port, port.protocol)
    };
    let present_ports = present.ports().iter().filter(has_same_target);
    let addresses = Vec::from_iter(present_ports.map(|other| addresses_of(present, other)));

    let is_open_already = addresses.iter().any(Vec::is_empty);
    if is_open_already || !addresses_of(restored, port).is_empty() {
        return Vec::new();
    }
    addresses.concat()
}

fn addresses_of<'s>(spec: &'s ServiceSpec, port: &PortConfig) -> Vec<&'s str> {
    let limits = spec.task.iter().flat_map(|task| task.instructions().port_addresses());
    limits.filter(|limit| limit.is_for(port)).map(|limit| limit.address).collect()
}

fn limit_ports(present: &ServiceSpec, restored: &mut ServiceSpec) {
    let mut ports = restored.ports().to_vec();

    for port in &mut ports {
        for address in lost_addresses(present, restored, port) {
            port.set_publish_mode(PublishMode::Host);

            let container = restored.container_mut().expect("the caller has checked that");
            // The leader has checked the address when it stored the present spec.
            container.add_instruction(Instruction::PortAddress { port, address }).ok();
        }
    }
    restored.endpoint.get_or_insert_default().ports = ports;
}

/// Takes a service off its networks. It then cannot have ports or routes.
fn disconnect(spec: &mut ServiceSpec) {
    spec.set_routes_only(Vec::new());
    spec.set_http(Vec::new());
    spec.endpoint.get_or_insert_default().ports.clear();
    spec.task.get_or_insert_default().networks.clear();

    let container = spec.container_mut().expect("the caller has checked that");
    container.remove_option(PORT_ADDRESS);
    container.remove_option(NETWORK_OF);
    container.disable_network();
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ContainerSpec, EndpointSpec, task_spec::Runtime};

    use super::*;

    /// Returns a service that publishes port 5432 on an address, or on all.
    fn publishing(address: Option<&str>) -> ServiceSpec {
        let mut port = PortConfig { published_port: 5432, target_port: 5432, ..Default::default() };
        let mut container = ContainerSpec { image: "postgres".into(), ..Default::default() };
        if let Some(address) = address {
            port.set_publish_mode(PublishMode::Host);
            container.add_instruction(Instruction::PortAddress { port: &port, address }).unwrap();
        }

        let runtime = Some(Runtime::Container(container));
        ServiceSpec {
            task: Some(TaskSpec { runtime, ..Default::default() }),
            endpoint: Some(EndpointSpec { ports: vec![port], ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn rollback_keeps_the_address_of_a_port() {
        let present = publishing(Some("127.0.0.1"));
        let mut restored = publishing(None);
        assert!(lifted(&present, &restored).is_some());

        assert!(keep(&present, &mut restored).is_some());

        assert_eq!(restored, present);
    }

    #[test]
    fn rollback_may_restore_another_address_or_add_one() {
        let restored = publishing(Some("127.0.0.1"));

        assert_eq!(lifted(&publishing(Some("10.0.0.1")), &restored), None);
        assert_eq!(lifted(&publishing(None), &restored), None);
    }

    #[test]
    fn rollback_does_not_publish_the_port_of_a_database_again() {
        let present = ServiceSpec { endpoint: None, ..publishing(None) };
        let mut restored = publishing(None);
        assert!(lifted(&present, &restored).is_some());

        keep(&present, &mut restored);

        assert!(restored.ports().is_empty());
    }

    #[test]
    fn rollback_keeps_a_service_without_a_network() {
        let mut present = publishing(None);
        disconnect(&mut present);
        let mut restored = publishing(None);

        assert!(keep(&present, &mut restored).is_some());

        assert!(restored.ports().is_empty());
        assert_eq!(lifted(&present, &restored), None);
    }
}
