//! Warns of ports and sockets that give more access than their user expects.

use protocol::{
    docker_api::{ROLE_LABEL, is_engine_socket},
    wire::{
        PortConfig, ServiceSpec,
        port_config::{Protocol, PublishMode},
    },
};

/// The usual ports of servers that are rarely meant for the internet.
const DATABASE_PORTS: [(u32, &str); 7] = [
    (2379, "etcd"),
    (3306, "MySQL and MariaDB"),
    (5432, "PostgreSQL"),
    (6379, "Redis"),
    (9200, "Elasticsearch"),
    (11211, "Memcached"),
    (27017, "MongoDB"),
];

pub(crate) fn warnings(spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::from_iter(socket_without_role(spec));

    // Host mode is left out, because `up` uses it for ports on loopback.
    for port in spec.ports() {
        if port.publish_mode() == PublishMode::Ingress && port.protocol() == Protocol::Tcp {
            warnings.extend(bypassed_restriction(spec, port).or_else(|| open_database(port)));
        }
    }
    warnings
}

/// Under Compose, the socket gives control of one machine only.
fn socket_without_role(spec: &ServiceSpec) -> Option<String> {
    if spec.label(ROLE_LABEL).is_some() {
        return None;
    }
    let socket = spec.container()?.mounts.iter().find(|mount| is_engine_socket(mount))?;

    Some(format!(
        "{} lets a task control its node and, on a manager, the whole cluster: set the service \
         label {ROLE_LABEL} to viewer if the task only reads, or to full",
        socket.source
    ))
}

fn bypassed_restriction(spec: &ServiceSpec, port: &PortConfig) -> Option<String> {
    let target = port.target_port;
    let route = spec.http.iter().find(|route| route.target == target && route.is_restricted())?;

    Some(format!(
        "the target {target} is also a published port, whose clients bypass the restriction of \
         {}{}: remove that port, which a route does not need",
        route.host, route.path
    ))
}

fn open_database(port: &PortConfig) -> Option<String> {
    let (target, database) = DATABASE_PORTS.iter().find(|(usual, _)| *usual == port.target_port)?;

    Some(format!(
        "a published port opens the target {target}, which is usual for {database}, on every \
         node: remove that port, or limit its clients in a firewall"
    ))
}

#[cfg(test)]
mod tests {
    use protocol::{swarm::HttpRoute, wire::EndpointSpec};

    use super::*;

    fn publishing(target_port: u32, mode: PublishMode) -> ServiceSpec {
        let port = PortConfig { target_port, publish_mode: mode.into(), ..Default::default() };
        let endpoint = EndpointSpec { ports: vec![port], ..Default::default() };
        ServiceSpec { endpoint: Some(endpoint), ..Default::default() }
    }

    #[test]
    fn database_on_every_node_is_reported() {
        assert!(warnings(&publishing(5432, PublishMode::Ingress))[0].contains("PostgreSQL"));

        assert!(warnings(&publishing(5432, PublishMode::Host)).is_empty());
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
}
