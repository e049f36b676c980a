//! Warns of ports and sockets that give more access than their user expects.

use protocol::{
    database_port,
    docker_api::{ROLE_LABEL, is_engine_socket},
    image::is_host,
    wire::{PortConfig, ServiceSpec, port_config::Protocol},
};
use rollout::NAMESPACE_LABEL;

pub(super) fn warnings(spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::from_iter(socket_without_role(spec));

    for port in spec.ports() {
        let address = spec.task.as_ref().and_then(|task| task.instructions().address_of(port));
        let is_on_all_addresses = address.is_none();
        if is_on_all_addresses && port.protocol() == Protocol::Tcp {
            warnings.extend(bypassed_restriction(spec, port));
        }
    }

    // The plan of a deployment decides on the ports of a stack.
    if spec.label(NAMESPACE_LABEL).is_none() {
        for port in database_port::open_ports(spec) {
            warnings.push(format!(
                "the service {}: remove that port, which other services do not need",
                port.statement()
            ));
        }
    }
    warnings
}

/// Warns of a mounted Docker socket without a role. Under Compose, that socket gives control of one machine only.
fn socket_without_role(spec: &ServiceSpec) -> Option<String> {
    let container = spec.container()?;
    if spec.label(ROLE_LABEL).is_some() || is_host(&container.image) {
        return None;
    }
    let socket = container.mounts.iter().find(|mount| is_engine_socket(mount))?;

    Some(format!(
        "by default, {} lets a task on a manager control the whole cluster: set {ROLE_LABEL} to \
         viewer, engine or full, with --label or under deploy.labels",
        socket.source
    ))
}

fn bypassed_restriction(spec: &ServiceSpec, port: &PortConfig) -> Option<String> {
    let target = port.target_port;
    let mut forwarded = spec.http.iter().filter(|route| !route.is_redirect());
    let route = forwarded.find(|route| route.target == target && route.is_restricted())?;

    Some(format!(
        "the target {target} is also a published port, whose clients bypass the restriction of \
         {}{}: remove that port, which a route does not need",
        route.host, route.path
    ))
}

#[cfg(test)]
mod tests {
    use protocol::{
        container_option::Instruction,
        swarm::HttpRoute,
        wire::{ContainerSpec, EndpointSpec, port_config::PublishMode, task_spec::Runtime},
    };

    use super::*;

    fn publishing(target_port: u32, mode: PublishMode) -> ServiceSpec {
        let port = PortConfig { target_port, publish_mode: mode.into(), ..Default::default() };
        let endpoint = EndpointSpec { ports: vec![port], ..Default::default() };
        ServiceSpec { endpoint: Some(endpoint), ..Default::default() }
    }

    #[test]
    fn database_on_all_addresses_is_reported() {
        assert!(warnings(&publishing(5432, PublishMode::Ingress))[0].contains("PostgreSQL"));
        assert!(warnings(&publishing(5432, PublishMode::Host))[0].contains("PostgreSQL"));

        assert!(warnings(&publishing(80, PublishMode::Ingress)).is_empty());
    }

    #[test]
    fn published_target_of_a_restricted_route_is_reported() {
        let public = HttpRoute { host: "example.com".into(), target: 80, ..Default::default() };
        let restricted = HttpRoute { allow: vec!["10.0.0.0/8".into()], ..public.clone() };
        let warnings_with = |route: &HttpRoute, target| {
            warnings(&ServiceSpec {
                http: vec![route.clone()],
                ..publishing(target, PublishMode::Ingress)
            })
        };

        assert!(warnings_with(&restricted, 80)[0].contains("restriction of example.com"));

        assert!(warnings_with(&restricted, 22).is_empty());
        assert!(warnings_with(&public, 80).is_empty());
    }

    #[test]
    fn database_on_loopback_is_not_reported() {
        let mut spec = publishing(5432, PublishMode::Host);
        let mut container = ContainerSpec::default();
        let loopback = Instruction::PortAddress { port: &spec.ports()[0], address: "127.0.0.1" };
        container.add_instruction(loopback).unwrap();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));

        assert_eq!(warnings(&spec), [""; 0]);
    }
}
