//! The ports of a process that nodes forward, and the variables that tell it where to listen.
//!
//! A process has no network of its own, so two replicas on a machine cannot both listen on the spec's target
//! port. Each task therefore gets a free *own port* in a variable such as `SWARM_PORT_80`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use protocol::{
    image::is_host,
    wire::{
        self,
        port_config::{Protocol, PublishMode},
    },
};

/// The value of `TaskPort::published` for a port that HTTP routes lead to.
const NOT_PUBLISHED: u16 = 0;

/// The keys of the targets of HTTP routes begin above all port numbers.
const HTTP_KEYS_START: u32 = 1 << 16;

/// What is known about the socket on which a task serves a published port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskListener {
    /// The task has not listened yet, and may ignore its variable.
    Unknown,
    /// The task uses the port in its variable.
    OwnPort,
    /// The task listens on its target port or on the published one, at this address.
    Fixed(SocketAddr),
}

/// A TCP port in ingress mode of one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskPort {
    /// The port on every node; 0 for the target of HTTP routes.
    pub published: u16,
    /// The target port in the spec.
    pub target: u16,
    /// The name of the variable with the task's own port.
    pub variable: String,
    /// The value of the variable. A task that an earlier release has prepared has none.
    pub own: Option<u16>,
    /// Where the task listens.
    pub listener: TaskListener,
}

impl TaskPort {
    /// Describes a port of a process. The own port, on which the process should listen, is chosen
    /// later.
    fn new(process: &wire::ContainerSpec, port: &wire::PortConfig, published: u16) -> Self {
        let variable = variable(port);
        let target = u16::try_from(port.target_port).unwrap_or_default();

        // A process whose spec mentions the variable, such as `SWARM_PORT_80`, is taken to listen
        // on the port in that variable.
        let mut texts = process.command.iter().chain(&process.args).chain(&process.env);
        let is_named = texts.any(|text| has_word(text, &variable));
        let listener = if is_named { TaskListener::OwnPort } else { TaskListener::Unknown };

        Self { published, target, variable, own: None, listener }
    }

    /// Whether this port is the target of HTTP routes. Such a port is reached through the proxy, so it has no
    /// published number.
    pub fn is_http(&self) -> bool {
        self.published == NOT_PUBLISHED
    }

    /// Returns a number that identifies this port within its task. HTTP targets are moved above all
    /// port numbers, so that the target 80 differs from the published port 80.
    pub fn key(&self) -> u32 {
        if self.is_http() {
            HTTP_KEYS_START + u32::from(self.target)
        } else {
            self.published.into()
        }
    }

    /// Returns the addresses to which the node tries to forward a connection for this port. A process may
    /// open its own port with either IP version.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        if let TaskListener::Fixed(address) = self.listener {
            return vec![address];
        }

        // A task that an earlier release has prepared has no own port.
        let Some(own) = self.own else { return Vec::new() };
        vec![(Ipv4Addr::LOCALHOST, own).into(), (Ipv6Addr::LOCALHOST, own).into()]
    }

    /// Whether the task uses this port of its machine, or may still do so.
    pub fn needs(&self, port: u16) -> bool {
        self.own == Some(port)
            || match self.listener {
                TaskListener::Unknown => self.target == port,
                TaskListener::OwnPort => false,
                TaskListener::Fixed(address) => address.port() == port,
            }
    }
}

/// Returns the forwarded ports of a task or service, without own ports. Containers have none.
pub fn task_ports(
    spec: Option<&wire::TaskSpec>,
    endpoint: Option<&wire::Endpoint>,
) -> Vec<TaskPort> {
    let Some(spec) = spec else { return Vec::new() };
    let Some(process) = spec.container().filter(|container| is_host(&container.image)) else {
        return Vec::new();
    };
    let configs = endpoint.map(|endpoint| endpoint.ports.as_slice()).unwrap_or_default();

    let mut ports = Vec::new();
    for config in configs {
        if let Some(published) = forwarded_port(config) {
            ports.push(TaskPort::new(process, config, published));
        }
    }

    for &target in &spec.http_targets {
        // If a published port has the same target, both use the variable of the published port.
        let mut forwarded = configs.iter().filter(|config| forwarded_port(config).is_some());
        let also_published = forwarded.find(|config| config.target_port == target);
        let only_routed = wire::PortConfig { target_port: target, ..Default::default() };
        ports.push(TaskPort::new(process, also_published.unwrap_or(&only_routed), NOT_PUBLISHED));
    }
    ports
}

/// Returns the published port if it is an allocated TCP port in ingress mode.
pub fn forwarded_port(port: &wire::PortConfig) -> Option<u16> {
    let is_forwarded =
        port.publish_mode == PublishMode::Ingress as i32 && port.protocol == Protocol::Tcp as i32;
    u16::try_from(port.published_port).ok().filter(|published| is_forwarded && *published != 0)
}

/// Returns `SWARM_PORT_` and the name of the port, or else its target, as a name that shells accept.
fn variable(port: &wire::PortConfig) -> String {
    let name = if port.name.is_empty() { port.target_port.to_string() } else { port.name.clone() };
    let name = name.replace(|one: char| !one.is_ascii_alphanumeric(), "_");
    format!("SWARM_PORT_{}", name.to_ascii_uppercase())
}

fn has_word(text: &str, word: &str) -> bool {
    text.split(|one: char| !one.is_ascii_alphanumeric() && one != '_').any(|found| found == word)
}
