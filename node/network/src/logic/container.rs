//! What a container needs beside its interfaces: a resolver, routes and rules.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use ipnet::Ipv4Net;
use protocol::{
    overlay::ipv4,
    wire::{
        self,
        container_spec::DnsConfig,
        port_config::{Protocol, PublishMode},
    },
};

use super::passages::entrance_rank;

/// The address of the engine's resolver in a container.
pub(crate) const ENGINE_RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The mark of the queries that reach the engine's resolver, and are not redirected to ours.
pub(crate) const ENGINE_MARK: u32 = 0x5357_0000;

/// The mark of datagrams that answer no client of a published port.
pub(crate) const OUTGOING_MARK: u32 = 0x5358_0000;

/// The mark of connections whose entry address is translated. It leads their replies to the router of that address.
pub(crate) const TRANSLATED_MARK: u32 = 0x5359_0000;

/// The place of a task in one overlay network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskAddress {
    /// The ID of the network.
    pub network_id: String,
    /// The address of the task.
    pub address: Ipv4Addr,
    /// The router in the subnet of that address.
    pub gateway: Ipv4Addr,
    /// The router in each subnet of the network.
    pub gateways: Vec<Ipv4Net>,
    /// The name of the network.
    pub network_name: String,
    is_internal: bool,
}

impl TaskAddress {
    /// Reads an attachment to an overlay network. Returns `None` if it has no IPv4 address.
    pub fn of(attachment: &wire::NetworkAttachment) -> Option<Self> {
        let network = attachment.network.as_ref()?;
        let address = attachment.addresses.iter().find_map(|text| ipv4(text))?;
        let gateways = Vec::from_iter(network.ipam.as_ref()?.configs.iter().filter_map(|config| {
            let subnet: Ipv4Net = config.subnet.parse().ok()?;
            Ipv4Net::new(ipv4(&config.gateway)?, subnet.prefix_len()).ok()
        }));
        let gateway = gateways.iter().find(|gateway| gateway.contains(&address))?.addr();

        let spec = network.spec.as_ref();
        let annotations = spec.and_then(|spec| spec.annotations.as_ref());
        Some(Self {
            network_id: network.id.clone(),
            address,
            gateway,
            gateways,
            network_name: annotations.map_or(&network.id, |annotations| &annotations.name).clone(),
            is_internal: spec.is_some_and(|spec| spec.internal),
        })
    }
}

/// The place of a container on the gateway bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BridgeAddress {
    /// The address of the container.
    pub address: Ipv4Addr,
    /// The address of the host.
    pub host: Ipv4Addr,
}

/// How the engine has connected a container that runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineLinks {
    /// Whether the container has an interface in the ingress network.
    pub has_ingress_interface: bool,
    /// Whether the engine knows the router of [`ContainerSetup::main_overlay`] as a way out.
    pub is_main_way_out: bool,
    /// Its place on the gateway bridge, if it has one.
    pub bridge: Option<BridgeAddress>,
    /// The targets of the UDP ports that the engine itself publishes.
    pub udp_ports: BTreeSet<u16>,
}

/// The overlay networks of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerSetup {
    /// All but the ingress network. The router of the first one is the name server.
    pub overlays: Vec<TaskAddress>,
    /// The address by which the machines know the task in the ingress network, if its ports are reachable.
    pub ingress: Option<TaskAddress>,
    /// What is known of the container that runs.
    pub links: EngineLinks,
    /// The targets of the UDP ports in ingress mode.
    pub(crate) udp_ports: BTreeSet<u16>,
}

impl ContainerSetup {
    /// Returns the overlay networks of a task in which it has an IPv4 address.
    pub fn of(task: &wire::Task) -> Self {
        let mut setup = Self::default();
        for attachment in &task.networks {
            let network = attachment.network.as_ref().filter(|network| network.is_overlay());
            match network.map(wire::Network::is_ingress) {
                Some(true) => setup.ingress = TaskAddress::of(attachment),
                Some(false) => setup.overlays.extend(TaskAddress::of(attachment)),
                None => {}
            }
        }

        for port in task.endpoint.iter().flat_map(|endpoint| &endpoint.ports) {
            if (port.protocol(), port.publish_mode()) == (Protocol::Udp, PublishMode::Ingress) {
                setup.udp_ports.extend(u16::try_from(port.target_port));
            }
        }
        setup
    }

    /// Whether the container needs any router.
    pub fn has_routers(&self) -> bool {
        !self.overlays.is_empty() || self.ingress.is_some()
    }

    /// Returns the overlay network whose router is the entrance of the container, and its way out unless all are internal.
    pub fn main_overlay(&self) -> Option<&TaskAddress> {
        let overlays = self.overlays.iter();
        overlays.min_by_key(|overlay| entrance_rank(overlay.is_internal, &overlay.network_name))
    }

    /// Returns the container's own interface in the ingress network. Without other overlay networks, it always needs one.
    pub(crate) fn ingress_interface(&self) -> Option<&TaskAddress> {
        self.ingress
            .as_ref()
            .filter(|_| self.links.has_ingress_interface || self.overlays.is_empty())
    }

    /// Returns the networks in which the container has an interface.
    pub(crate) fn interfaces(&self) -> impl Iterator<Item = &TaskAddress> {
        self.overlays.iter().chain(self.ingress_interface())
    }

    /// Returns the interface at which the clients of published ports and routes arrive, if there are any.
    pub(crate) fn entry(&self) -> Option<&TaskAddress> {
        self.ingress.as_ref()?;
        self.ingress_interface().or_else(|| self.main_overlay())
    }

    /// Returns the listener for a port if it has an address in an overlay network, and none has the entry address.
    pub fn hidden_listener(&self, port: u32, listeners: &[SocketAddr]) -> Option<SocketAddr> {
        let entry = self.entry()?.address;
        let on_port = listeners.iter().filter(|listener| u32::from(listener.port()) == port);
        let mut on_port =
            on_port.map(|listener| SocketAddr::new(listener.ip().to_canonical(), listener.port()));

        if on_port.clone().any(|listener| listener.ip().is_unspecified() || listener.ip() == entry)
        {
            return None;
        }
        on_port
            .find(|listener| self.overlays.iter().any(|overlay| overlay.address == listener.ip()))
    }

    /// Returns the nftables rules that pass connections for the entry address to a [`Self::hidden_listener`].
    pub(crate) fn translation_rules(&self, listener: SocketAddr) -> Option<String> {
        let port = listener.port();
        let packets = format!("ip daddr {} tcp dport {port}", self.entry()?.address);

        Some(format!(
            "table ip swarm_tcp_{port}
delete table ip swarm_tcp_{port}
table ip swarm_tcp_{port} {{
  chain arrive {{ type filter hook prerouting priority -150; {packets} meta mark set {TRANSLATED_MARK}; }}
  chain translate {{ type nat hook prerouting priority -100; {packets} dnat to {listener}; }}
}}
"
    ))
    }

    /// Returns the nftables rules for flows that the container itself begins from a published UDP
    /// port, or `None` if it needs none. These flows would be routed like replies, to a router that has no
    /// way out. The rules mark them for the main routing table, and give them the address of the
    /// link on which they leave. The first two lines delete any earlier table.
    pub(crate) fn udp_rules(&self) -> Option<String> {
        let address = self.entry()?.address;
        let is_entry_way_out = self.links.is_main_way_out && self.ingress_interface().is_none();
        if self.udp_ports.is_empty() || is_entry_way_out {
            return None;
        }

        Some(format!(
            "table ip swarm_udp
delete table ip swarm_udp
table ip swarm_udp {{
  chain begin {{
    type route hook output priority -150;
    ip saddr {address} meta l4proto udp ct direction original meta mark 0 \
      meta mark set {OUTGOING_MARK}
  }}
  chain leave {{ type nat hook postrouting priority 95; \
    meta mark {OUTGOING_MARK} oifname != lo masquerade; }}
}}
"
        ))
    }

    /// Returns the nftables commands that end the redirection of the container's DNS queries. The
    /// table is named after the address from which the container asks, as in `swarm_10.0.1.3`. The
    /// first command creates the table if it is missing, so that the deletion cannot fail.
    pub(crate) fn name_rules_deletion(&self) -> Option<String> {
        let address = self.overlays.first()?.address;
        Some(format!("table ip swarm_{address}\ndelete table ip swarm_{address}\n"))
    }

    /// Returns the rules that give programs which ask 127.0.0.11 the answers of our resolver.
    /// Each attachment of a container has a table of its own. An earlier table is flushed and not deleted, because
    /// `nft` waits for the kernel after every deletion, even of a table that is new.
    pub(crate) fn name_rules(&self) -> Option<String> {
        let TaskAddress { address, gateway, .. } = self.overlays.first()?;

        Some(format!(
            "table ip swarm_{address}
flush table ip swarm_{address}
table ip swarm_{address} {{
chain names {{
  type nat hook output priority -110;
  ip daddr {ENGINE_RESOLVER} meta mark != {ENGINE_MARK} meta l4proto {{ tcp, udp }} th dport 53 \
    dnat to {gateway}
}}
chain back {{
  type nat hook postrouting priority 90;
  ip saddr 127.0.0.0/8 ip daddr {gateway} snat to {address}
}}
}}
"
        ))
    }
}

/// Returns ports as ranges. Routing rules know neither port 0 nor port 65535.
pub(crate) fn port_ranges(ports: &BTreeSet<u16>) -> Vec<(u16, u16)> {
    let ports = Vec::from_iter(ports.range(1..u16::MAX).copied());
    let runs = ports.chunk_by(|port, next| port + 1 == *next);
    runs.map(|run| (run[0], run[run.len() - 1])).collect()
}

/// Returns the words after a keyword in all lines of a `resolv.conf`.
pub(crate) fn settings<'t>(text: &'t str, keyword: &'t str) -> impl Iterator<Item = &'t str> {
    let lines = text.lines().map(|line| line.split(['#', ';']).next().unwrap_or_default());
    lines.flat_map(move |line| {
        let mut words = line.split_whitespace();
        (words.next() == Some(keyword)).then_some(words).into_iter().flatten()
    })
}

/// Returns the `resolv.conf` of a container. It has the search domains and options of the spec, or else
/// those in the file of the host.
pub fn resolv_conf(name_server: Ipv4Addr, spec: &DnsConfig, host: &str) -> String {
    let words = |of_spec: &[String], keywords: &[&str]| -> Vec<String> {
        let of_host = keywords.iter().flat_map(|keyword| settings(host, keyword));
        match of_spec.is_empty() {
            true => of_host.map(str::to_owned).collect(),
            false => {
                of_spec.iter().flat_map(|it| it.split_whitespace()).map(str::to_owned).collect()
            }
        }
    };
    let (mut search, mut options) =
        (words(&spec.search, &["search", "domain"]), words(&spec.options, &["options"]));
    search.retain(|domain| domain != ".");
    // Names of services come before those in the search domains.
    if !options.iter().any(|option| option.starts_with("ndots:")) {
        options.push("ndots:0".to_owned());
    }
    let search =
        if search.is_empty() { String::new() } else { format!("search {}\n", search.join(" ")) };
    format!("nameserver {name_server}\n{search}options {}\n", options.join(" "))
}
