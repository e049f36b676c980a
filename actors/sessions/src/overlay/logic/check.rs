//! The check of a network: which machines take part, and what their results mean.
//!
//! Each machine sends test packets to all others. Several nodes can share a machine; `host` is the machine's
//! data path address, the IPv4 address of its overlay traffic.

use std::{collections::BTreeMap, net::Ipv4Addr};

use actors_placement::scheduler::is_engine;
use actors_state::store::View;
use protocol::{
    id::NodeId,
    overlay::{ENCRYPTION_BYTES, MTU_OPTION, TUNNEL_BYTES},
    swarm::{CheckNetworkResponse, NetworkCheckResult, OverlaySettings},
};

use super::{
    cluster::ClusterNetworks,
    error::Error,
    listener::shortened,
    warnings::{encryption_obstacle, limited, name, obstacle},
};

/// The most machines in a check. Each sends packets to all others.
const MACHINES_MAX: usize = 1000;

/// A check that is running.
#[derive(Debug)]
pub(in crate::overlay) struct NetworkCheck {
    settings: OverlaySettings,
    /// The data path address of each node that takes part.
    nodes: BTreeMap<NodeId, u32>,
    /// The machines that take part, by their data path addresses.
    machines: BTreeMap<u32, CheckedMachine>,
    skipped: Vec<String>,
}

#[derive(Debug)]
struct CheckedMachine {
    name: String,
    result: Option<NetworkCheckResult>,
}

impl CheckedMachine {
    /// Returns the result of the machine if it could send its packets.
    fn measured(&self) -> Option<&NetworkCheckResult> {
        self.result.as_ref().filter(|result| result.error.is_empty())
    }

    /// Returns the operator's message about a fault of this machine alone, as opposed to a fault of a path
    /// between two machines.
    fn failure(&self) -> Option<String> {
        let name = &self.name;
        let Some(NetworkCheckResult { error, firewall, .. }) = &self.result else {
            return Some(format!("{name} has sent no result: check that swarmd runs"));
        };

        if !error.is_empty() {
            Some(format!("{name} cannot send packets: {error}"))
        } else if !firewall.is_empty() {
            Some(format!("on {name}: {firewall}"))
        } else {
            None
        }
    }
}

impl NetworkCheck {
    /// Begins a check with all machines that can carry a network, and notes why the others are
    /// skipped.
    pub(in crate::overlay) fn new(
        view: &View,
        cluster: &ClusterNetworks,
        id: &str,
    ) -> Result<Self, Error> {
        let network =
            view.network(&id.into()).ok_or_else(|| Error::UnknownNetwork(id.to_owned()))?;
        let settings =
            cluster.networks.get(id).and_then(|carried| carried.overlay.settings.clone());
        let settings = settings.ok_or_else(|| Error::NotCarried(network.name().to_owned()))?;

        let mut nodes = BTreeMap::new();
        let mut machines = BTreeMap::new();
        let mut skipped = Vec::new();
        for node in view.nodes() {
            let reason = match cluster.nodes.get(&node.id) {
                Some(routing) if routing.is_down => "it is down".to_owned(),
                Some(routing) if settings.encrypted && routing.key.is_none() => {
                    encryption_obstacle(node).unwrap_or_default()
                }
                Some(routing) if routing.can_route => {
                    nodes.insert(node.id.clone(), routing.host);
                    let label = format!("{} ({})", name(node), Ipv4Addr::from(routing.host));
                    let machine = CheckedMachine { name: label, result: None };
                    machines.entry(routing.host).or_insert(machine);
                    continue;
                }
                None if is_engine(node) => "it is a Docker engine".to_owned(),
                Some(_) | None => obstacle(node).unwrap_or_default(),
            };
            skipped.push(format!("node {}: {reason}", name(node)));
        }
        if machines.len() > MACHINES_MAX {
            return Err(Error::TooManyMachines(machines.len(), MACHINES_MAX));
        }

        let settings = OverlaySettings { check: cluster.version, ..settings };
        Ok(Self { settings, nodes, machines, skipped: limited(skipped.into_iter()) })
    }

    /// A number that no earlier check has had.
    pub(in crate::overlay) fn number(&self) -> u64 {
        self.settings.check
    }

    /// Records the result of a node. Returns whether the check is complete.
    pub(in crate::overlay) fn record(&mut self, node: &NodeId, result: NetworkCheckResult) -> bool {
        let NetworkCheckResult { check, mut failed_hosts, error, firewall } = result;
        // The response looks up each of these addresses, so those that are not part of the check are dropped.
        failed_hosts.retain(|host, _| self.machines.contains_key(host));

        let machine = self.nodes.get(node).and_then(|host| self.machines.get_mut(host));
        // A late result of an earlier check is ignored.
        let is_for_this_check = check == self.settings.check;
        if is_for_this_check && let Some(machine) = machine {
            machine.result = Some(NetworkCheckResult {
                check,
                failed_hosts,
                error: shortened(&error),
                firewall: shortened(&firewall),
            });
        }
        self.is_complete()
    }

    /// Whether every machine has sent its result.
    pub(in crate::overlay) fn is_complete(&self) -> bool {
        self.machines.values().all(|machine| machine.result.is_some())
    }

    /// Reports the failures of single machines, and then those of the paths between them.
    pub(in crate::overlay) fn response(self) -> CheckNetworkResponse {
        let machine_failures = self.machines.values().filter_map(CheckedMachine::failure);
        let path_failures = self.failed_paths().into_iter().map(|((one, other), size)| {
            let one = &self.machines[&one].name;
            let other = &self.machines[&other].name;
            format!("between {one} and {other}: {}", self.cause(size))
        });

        CheckNetworkResponse {
            machines: u32::try_from(self.machines.len()).unwrap_or(u32::MAX),
            mtu: self.settings.mtu,
            failures: limited(machine_failures.chain(path_failures)),
            skipped: self.skipped.clone(),
        }
    }

    /// Maps the addresses of each pair of machines with a failed path, the lower address first, to the size up to which
    /// packets pass both ways. A machine without a measurement is left out: it is reported by itself, and all its paths
    /// would seem to fail.
    fn failed_paths(&self) -> BTreeMap<(u32, u32), u32> {
        let mut paths = BTreeMap::new();
        for (&host, machine) in &self.machines {
            let Some(result) = machine.measured() else { continue };
            for (&peer, &size) in &result.failed_hosts {
                if self.machines[&peer].measured().is_some() {
                    let smallest = paths.entry((host.min(peer), host.max(peer))).or_insert(size);
                    *smallest = size.min(*smallest);
                }
            }
        }
        paths
    }

    /// Returns the advice for a path on which test packets were answered only up to `size` bytes. The MTU of
    /// a path and the driver option both include the tunnel's headers, so these are added.
    fn cause(&self, size: u32) -> String {
        let OverlaySettings { port, mtu, encrypted, .. } = self.settings;
        let headers = TUNNEL_BYTES + if encrypted { ENCRYPTION_BYTES } else { 0 };

        match size {
            // Only the tunnels in plain text bypass connection tracking. They also accept the packets of any sender, so
            // the rule must name its source.
            0 if !encrypted => format!(
                "no packet is answered: allow UDP port {port} in both directions, only between \
                 nodes, and also for untracked packets, which rules with `--state NEW` or `ct \
                 state new` miss. With the address of the other node as PEER, that is `iptables \
                 -I INPUT -s PEER -p udp --dport {port} -j ACCEPT`, or `ip saddr PEER udp dport \
                 {port} accept` in nftables, and a matching rule if you filter outgoing packets. \
                 Behind NAT, set --data-path-addr"
            ),
            0 => format!(
                "no packet is answered: allow UDP port {port} in both directions; behind NAT, \
                 set --data-path-addr"
            ),
            _ => format!(
                "packets of {size} bytes are answered, but not those of the MTU {mtu}: raise the \
                 MTU of the path to {}, or create the network with the driver option {MTU_OPTION}={}",
                mtu + headers,
                size.saturating_add(headers)
            ),
        }
    }
}
