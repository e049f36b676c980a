//! Finds out whether other machines can reach this one at the address that it has given them.
//!
//! A worker makes all its connections to managers itself, so its heartbeats do not show that. But the answer to a ping
//! through a tunnel is a packet of its own to that address.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Duration};

use protocol::{
    condition::{ConditionKind, NodeCondition},
    swarm::NetworkUpdate,
};
use tokio::{sync::watch, time::sleep};

use crate::{
    logic::withdrawal::{Reachability, peers_with_tasks},
    peer_watch::silent_peers,
    programmer::{SharedNetwork, blocking},
};

/// The misses that make a condition take longer than the leader needs to drop a dead peer.
const PING_INTERVAL: Duration = Duration::from_secs(6);

/// How many machines one round asks, so that the pings do not grow with the square of the cluster's size.
const PINGS_MAX: usize = 8;

/// Publishes a condition while no other machine answers.
pub(crate) async fn watch_isolation(
    shared: Arc<SharedNetwork>,
    published: watch::Sender<Vec<NodeCondition>>,
) {
    let mut others = Reachability::default();
    loop {
        sleep(PING_INTERVAL).await;
        // Without a leader, the list of machines is outdated.
        if !*shared.has_leader.borrow() {
            continue;
        }

        let state = shared.applied.borrow().state.clone();
        let routers = witnesses(&state.networks);
        if routers.is_empty() {
            others = Reachability::default();
        } else {
            let node = shared.node.clone();
            others.record(
                blocking(move || silent_peers(&node, &routers).len() < routers.len()).await,
            );
        }

        let conditions =
            if others.is_lost { vec![condition(state.networks.host.into())] } else { Vec::new() };
        if conditions != *published.borrow() {
            published.send_replace(conditions);
        }
    }
}

/// Returns some machines that share a network with this one, each with the VXLAN ID of that network.
fn witnesses(networks: &NetworkUpdate) -> BTreeMap<u32, u32> {
    let mut peers = peers_with_tasks(networks);
    for settings in networks.networks.values().flat_map(|overlay| &overlay.settings) {
        peers.extend(settings.witnesses.iter().map(|host| (*host, settings.vxlan_id)));
    }
    peers.remove(&networks.host);

    // Each machine asks those with the next addresses, which spreads the pings.
    let following = peers.split_off(&networks.host);
    following.into_iter().chain(peers).take(PINGS_MAX).collect()
}

fn condition(address: Ipv4Addr) -> NodeCondition {
    let message =
        format!("no overlay traffic passes between its address {address} and other nodes");
    NodeCondition::new(ConditionKind::Unreachable, message)
}
