//! The usual ports of databases, and which of them a service opens to everyone who reaches a node.

use crate::{
    swarm::StackRestrictions,
    wire::{PortConfig, ServiceSpec, port_config::Protocol},
};

/// The usual ports of servers that are rarely meant for the internet.
const USUAL_PORTS: [(u32, &str); 13] = [
    (1433, "SQL Server"),
    (1521, "Oracle"),
    (2379, "etcd"),
    (3306, "MySQL and MariaDB"),
    (5432, "PostgreSQL"),
    (5984, "CouchDB"),
    (6379, "Redis"),
    (7687, "Neo4j"),
    (9042, "Cassandra"),
    (9200, "Elasticsearch"),
    (11211, "Memcached"),
    (26257, "CockroachDB"),
    (27017, "MongoDB"),
];

/// A published port that leads to the usual port of a database, and listens on all addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenDatabasePort {
    /// The port of the node; 0 if the cluster selects it.
    pub published: u32,
    /// The port of the task.
    pub target: u32,
    /// The name of the database, for people.
    pub database: &'static str,
}

/// Returns the database for which the target of a port is usual.
pub fn database_of(port: &PortConfig) -> Option<&'static str> {
    let (_, database) = USUAL_PORTS.iter().find(|(usual, _)| *usual == port.target_port)?;
    (port.protocol() == Protocol::Tcp).then_some(*database)
}

/// Returns the ports of databases that a service publishes on all addresses.
pub fn open_ports(spec: &ServiceSpec) -> impl Iterator<Item = OpenDatabasePort> {
    spec.ports().iter().filter_map(|port| {
        let database = database_of(port)?;
        let address = spec.task.as_ref().and_then(|task| task.instructions().address_of(port));

        let open =
            OpenDatabasePort { published: port.published_port, target: port.target_port, database };
        address.is_none().then_some(open)
    })
}

/// Returns those of the [`open_ports`] of a service that its compose files do not confirm with `0.0.0.0`.
pub fn unconfirmed_ports(spec: &ServiceSpec, record: &StackRestrictions) -> Vec<OpenDatabasePort> {
    let entry = record.services.get(spec.name());
    let is_confirmed = |target| entry.is_some_and(|entry| entry.confirmed_ports.contains(&target));

    open_ports(spec).filter(|port| !is_confirmed(port.target)).collect()
}

impl OpenDatabasePort {
    /// Says what is open, as a sentence whose subject is the service.
    pub fn statement(self) -> String {
        let Self { target, database, .. } = self;
        format!(
            "publishes port {target}, which is usual for {database}, on all addresses, where ufw \
             does not block it"
        )
    }

    /// Says how to write the port in a compose file.
    pub fn remedy(self) -> String {
        let target = self.target;
        let published = if self.published == 0 { target } else { self.published };

        format!(
            "remove the port, which other services do not need, or write \
             127.0.0.1:{published}:{target} to open it only to its own node; \
             0.0.0.0:{published}:{target} confirms that it is for everyone"
        )
    }
}
