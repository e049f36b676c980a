//! What the labels of a service say about the Docker API that its tasks get in place of the engine's socket.

use crate::wire::{self, mount::Type};

/// The service label that selects a [`SocketRole`].
pub const ROLE_LABEL: &str = "swarm.docker-api";

/// The label that a task has beside those of its service if the cluster has turned the substitution off.
pub const DEFAULT_ROLE_LABEL: &str = "swarm.docker-api.default";

/// The type and name of the plugin in the description of a node that enforces the role `viewer`.
pub const VIEWER_PLUGIN: (&str, &str) = ("DockerAPI", "viewer");

/// The driver option of a network attachment with the name servers of its container, separated by spaces.
pub const NAME_SERVERS_OPTION: &str = "swarm.dns";

/// The start of the service ID in the endpoints of network attachments. The name of their container follows,
/// so that it finds the names of all its networks.
pub const CONTAINER_PREFIX: &str = "container:";

/// The usual paths of the engine's socket.
const ENGINE_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// What a task gets if it mounts the socket of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketRole {
    /// The whole Docker API of its node.
    Full,
    /// The endpoints that read, without confidential values.
    Viewer,
    /// The socket of the engine itself.
    Engine,
}

impl SocketRole {
    /// Parses the value of a label.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Full, Self::Viewer, Self::Engine].into_iter().find(|role| role.name() == name)
    }

    /// The value of a label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Viewer => "viewer",
            Self::Engine => "engine",
        }
    }

    /// Returns the role for the annotations of a service. An unknown value gives the fewest permissions:
    /// managers of Docker accept any.
    pub fn of(service: Option<&wire::Annotations>) -> Self {
        let label = |name: &str| service?.labels.get(name);
        let name = label(ROLE_LABEL).or_else(|| label(DEFAULT_ROLE_LABEL));
        name.map_or(Self::Full, |name| Self::named(name).unwrap_or(Self::Viewer))
    }
}

/// Whether two services, or a task and its service, have the same [`ROLE_LABEL`].
pub fn has_same_role(one: Option<&wire::Annotations>, other: Option<&wire::Annotations>) -> bool {
    one.and_then(|one| one.labels.get(ROLE_LABEL))
        == other.and_then(|other| other.labels.get(ROLE_LABEL))
}

/// Whether a mount has one of the usual paths of the engine's socket as its source.
pub fn is_engine_socket(mount: &wire::Mount) -> bool {
    let parts = || mount.source.split('/').filter(|part| !["", "."].contains(part));
    let is_source = |path: &&str| path.split('/').skip(1).eq(parts());
    mount.r#type() == Type::Bind && ENGINE_SOCKETS.iter().any(is_source)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_of_the_service_comes_first_and_an_unknown_value_is_a_viewer() {
        for (labels, expected) in [
            (&[][..], SocketRole::Full),
            (&[(ROLE_LABEL, "engine")], SocketRole::Engine),
            (&[(ROLE_LABEL, "veiwer")], SocketRole::Viewer),
            (&[(DEFAULT_ROLE_LABEL, "engine")], SocketRole::Engine),
            (&[(DEFAULT_ROLE_LABEL, "engine"), (ROLE_LABEL, "viewer")], SocketRole::Viewer),
        ] {
            let labels = labels.iter().map(|(key, value)| ((*key).into(), (*value).into()));
            let service = wire::Annotations { labels: labels.collect(), ..Default::default() };
            assert_eq!(SocketRole::of(Some(&service)), expected, "{service:?}");
        }
    }

    #[test]
    fn socket_is_recognised_in_every_spelling() {
        for (source, expected) in [
            ("/var/run/docker.sock", true),
            ("//run/./docker.sock", true),
            ("/run", false),
            ("/run/user/1000/docker.sock", false),
        ] {
            let mount = wire::Mount { source: source.to_owned(), ..Default::default() };
            assert_eq!(is_engine_socket(&mount), expected, "{source}");
        }
    }
}
