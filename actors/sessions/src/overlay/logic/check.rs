//! The check of a network: which machines take part, and what their results mean.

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
    /// The name of each machine, and its result.
    machines: BTreeMap<u32, (String, Option<NetworkCheckResult>)>,
    skipped: Vec<String>,
}

impl NetworkCheck {
    pub(in crate::overlay) fn new(
        view: &View,
        cluster: &ClusterNetworks,
        id: &str,
    ) -> Result<Self, Error> {
        let network =
            view.network(&id.into()).ok_or_else(|| Error::UnknownNetwork(id.to_owned()))?;
        let settings = cluster.networks.get(id).and_then(|it| it.overlay.settings.clone());
        let settings = settings.ok_or_else(|| Error::NotCarried(network.name().to_owned()))?;
        let (mut nodes, mut machines, mut skipped) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for node in view.nodes() {
            let reason = match cluster.nodes.get(&node.id) {
                Some(routing) if routing.is_down => "it is down".to_owned(),
                Some(routing) if settings.encrypted && routing.key.is_none() => {
                    encryption_obstacle(node).unwrap_or_default()
                }
                Some(routing) if routing.can_route => {
                    nodes.insert(node.id.clone(), routing.host);
                    let label = format!("{} ({})", name(node), Ipv4Addr::from(routing.host));
                    machines.entry(routing.host).or_insert((label, None));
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
        failed_hosts.retain(|host, _| self.machines.contains_key(host));
        let machine = self.nodes.get(node).and_then(|host| self.machines.get_mut(host));
        if let Some((_, known)) = machine.filter(|_| check == self.settings.check) {
            *known = Some(NetworkCheckResult {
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
        self.machines.values().all(|(_, result)| result.is_some())
    }

    pub(in crate::overlay) fn response(self) -> CheckNetworkResponse {
        let (mut failures, mut pairs) = (Vec::new(), BTreeMap::new());
        let has_taken_part =
            |host: &u32| self.machines[host].1.as_ref().is_some_and(|it| it.error.is_empty());
        for (host, (name, result)) in &self.machines {
            match result {
                None => failures.push(format!("{name} has sent no result: check that swarmd runs")),
                Some(result) if !result.error.is_empty() => {
                    failures.push(format!("{name} cannot send packets: {}", result.error));
                }
                Some(result) => {
                    failures.extend(
                        (!result.firewall.is_empty())
                            .then(|| format!("on {name}: {}", result.firewall)),
                    );
                    let failed = result.failed_hosts.iter();
                    for (peer, size) in failed.filter(|(peer, _)| has_taken_part(peer)) {
                        let smallest =
                            pairs.entry((host.min(peer), host.max(peer))).or_insert(size);
                        *smallest = size.min(smallest);
                    }
                }
            }
        }
        let pairs = pairs.into_iter().map(|((one, other), size)| {
            let (one, other) = (&self.machines[one].0, &self.machines[other].0);
            format!("between {one} and {other}: {}", self.cause(*size))
        });
        CheckNetworkResponse {
            machines: u32::try_from(self.machines.len()).unwrap_or(u32::MAX),
            mtu: self.settings.mtu,
            failures: limited(failures.into_iter().chain(pairs)),
            skipped: self.skipped.clone(),
        }
    }

    /// Says what it means that packets were answered only up to a size.
    fn cause(&self, size: u32) -> String {
        let OverlaySettings { port, mtu, encrypted, .. } = self.settings;
        let headers = TUNNEL_BYTES + if encrypted { ENCRYPTION_BYTES } else { 0 };
        match size {
            0 => format!(
                "no packet is answered: allow UDP port {port} in both directions; behind NAT, set --data-path-addr"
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
