//! Pings the other machines while no leader can say which of them are down.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::{MissedTickBehavior, interval};

use crate::{
    apply::MachineNode,
    kernel::{namespace::within, ping::PingRound},
    logic::withdrawal::{Reachability, peers_with_tasks, unreachable_tasks},
    programmer::{SharedNetwork, blocking},
};

const PING_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps `unreachable` up to date. A lost machine is also pinged under a new leader, which needs time to miss it.
pub(crate) async fn watch_peers(shared: Arc<SharedNetwork>) {
    let mut has_leader = shared.has_leader.subscribe();
    let mut peers = BTreeMap::<u32, Reachability>::new();
    let mut rounds = interval(PING_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        if *has_leader.borrow() && shared.unreachable.borrow().is_empty() {
            peers.clear();
            has_leader.wait_for(|has_leader| !has_leader).await.ok();
        }
        rounds.tick().await;

        let state = shared.applied.borrow().state.clone();
        let routers = peers_with_tasks(&state.networks);
        let hosts = BTreeSet::from_iter(routers.keys().copied());
        let node = shared.node.clone();
        let silent = blocking(move || silent_peers(&node, &routers)).await;

        peers.retain(|host, _| hosts.contains(host));
        for host in hosts {
            peers.entry(host).or_default().record(!silent.contains(&host));
        }

        let withdrawn = shared.report.borrow().withdrawn_tasks.clone();
        let is_lost = |host| peers.get(&host).is_some_and(|peer| peer.is_lost);
        shared.unreachable.send_replace(unreachable_tasks(&state.networks, &withdrawn, is_lost));
        shared.update_exclusions();
    }
}

/// Pings each machine through the router with its VXLAN ID. A router that cannot send says nothing about its peers.
pub(crate) fn silent_peers(node: &MachineNode, routers: &BTreeMap<u32, u32>) -> BTreeSet<u32> {
    let mut by_router = BTreeMap::<u32, Vec<u32>>::new();
    for (host, vxlan_id) in routers {
        by_router.entry(*vxlan_id).or_default().push(*host);
    }

    let mut round = PingRound::default();
    for (vxlan_id, hosts) in by_router {
        if let Some(namespace) = node.open_namespace(vxlan_id) {
            within(&namespace, || round.send(&hosts)).ok();
        }
    }
    round.silent_peers()
}
