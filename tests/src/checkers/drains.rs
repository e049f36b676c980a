//! No machine routes to a task that has stopped after its drain. Only a machine that is behind may: if the
//! leader has waited two seconds for it, or if its nodes were DOWN.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use actors::store::View;
use protocol::{
    id::{NodeId, TaskId},
    objects::{Node, TaskState},
    swarm::{Overlay, overlay_endpoint::State},
    wire::node_status,
};
use tokio::time::Instant;

use crate::{
    cluster::Cluster,
    replay::Transition,
    routers::{RoutedMachines, StopState},
    services::is_wanted,
};

/// How long the leader waits for a machine.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A task that has stopped after its drain, and is SERVING in a kernel.
#[derive(Clone, Debug)]
pub(crate) struct StaleRoute {
    task: TaskId,
    /// When its node began to stop it.
    began: Instant,
    /// When the route was seen.
    at: Instant,
    /// The nodes of the kernel's machine.
    nodes: Vec<NodeId>,
    /// The tasks of that machine in the network; `None` for the ingress network, which any client can use.
    clients: Option<Vec<TaskId>>,
    /// Whether a node of the machine has a stream from the leader, and the kernel has all its updates.
    is_prompt: bool,
}

/// Returns the stale routes of this moment. Routers call it whenever a task stops or a kernel changes.
pub(crate) fn stale_routes(cluster: &Cluster, machines: &RoutedMachines) -> Vec<StaleRoute> {
    let drained = |task: &TaskId| {
        machines.nodes.values().find_map(|router| {
            let stop = router.stops.get(task).filter(|stop| stop.state == StopState::Drained)?;
            // A withdrawal is not in the store. The next broker learns it only from the next report.
            let is_known = !stop.is_withdrawn
                || router.connected_since(cluster).is_some_and(|since| since <= stop.began);
            is_known.then_some(stop.began)
        })
    };
    let mut routes = Vec::new();
    for (address, (_, kernel)) in &machines.kernels {
        let nodes = machines.nodes.iter().filter(|(_, router)| router.path.address == *address);
        for network in kernel.networks.values() {
            for (task, _) in network.endpoints.iter().filter(|(_, it)| it.state() == State::Serving)
            {
                let task = TaskId::from(task.as_str());
                let Some(began) = drained(&task) else { continue };
                let is_prompt = nodes.clone().any(|(_, router)| {
                    router.connected_since(cluster).is_some()
                        && router.received().as_ref() == Some(&**kernel)
                });
                let (at, clients) = (Instant::now(), clients(network, *address));
                let nodes = nodes.clone().map(|(id, _)| id.clone()).collect();
                routes.push(StaleRoute { task, began, at, nodes, clients, is_prompt });
            }
        }
    }
    routes
}

fn clients(network: &Overlay, address: Ipv4Addr) -> Option<Vec<TaskId>> {
    let local = network.endpoints.iter().filter(|(_, it)| it.host == u32::from(address));
    let is_ingress = network.settings.as_ref().is_some_and(|settings| settings.ingress);
    (!is_ingress).then(|| local.map(|(task, _)| task.as_str().into()).collect())
}

/// What this checker remembers between two checks.
#[derive(Default)]
pub(crate) struct Drains {
    looked: Option<Instant>,
    /// For each task that should stop, the last check before the store said so.
    asked: BTreeMap<TaskId, Instant>,
    /// When each node was last seen DOWN.
    down: BTreeMap<NodeId, Instant>,
}

impl Drains {
    /// Records the nodes that were DOWN before a transaction, and the tasks that the transaction
    /// asks to stop. By the next periodic check, such a node may be up and such a task deleted.
    pub(crate) fn follow(&mut self, Transition { changes, .. }: &Transition) {
        self.record_down(changes.nodes.values().filter_map(|change| change.before.as_deref()));

        // A request to stop is dated to the last periodic check. The next check can be much later,
        // because it waits for machines that start on slow disks.
        let Some(looked) = self.looked else { return };
        let written = changes.tasks.values().filter_map(|change| change.after.as_deref());
        for task in written.filter(|task| !is_wanted(task)) {
            self.asked.entry(task.id.clone()).or_insert(looked);
        }
    }

    fn record_down<'n>(&mut self, nodes: impl Iterator<Item = &'n Node>) {
        let down = nodes.filter(|node| node.status.state() == node_status::State::Down);
        self.down.extend(down.map(|node| (node.id.clone(), Instant::now())));
    }

    /// Judges the stale routes since the last check.
    pub(crate) fn check(&mut self, cluster: &Cluster) {
        let Some(view) = cluster.newest_view() else { return };
        let now = Instant::now();
        let looked = self.looked.replace(now).unwrap_or(now);
        self.record_down(view.nodes().map(|node| &**node));
        for task in view.tasks().filter(|task| !is_wanted(task)) {
            self.asked.entry(task.id.clone()).or_insert(looked);
        }
        for route in cluster.routers.take_stale_routes() {
            if is_usable(&view, &route) {
                cluster.counts.count(self.excuse(&route));
            }
        }
    }

    /// Returns why a stale route is allowed.
    fn excuse(&self, route: &StaleRoute) -> &'static str {
        let StaleRoute { task, began, at, nodes, is_prompt, .. } = route;
        assert!(!is_prompt, "drains: {nodes:?} are up to date, and route to the stopped {task}");
        let asked = self.asked.get(task).map_or(*began, |asked| *asked.min(began));
        if nodes.iter().all(|node| self.down.get(node).is_some_and(|down| *down >= asked)) {
            return "seen: drain skipped a machine that is down";
        }
        let waited = *at - asked;
        assert!(
            waited >= DRAIN_TIMEOUT,
            "drains: {nodes:?} route to {task}, which has stopped after a drain of {waited:?} at most"
        );
        "seen: drain gave up on a machine"
    }
}

/// Whether anything can use a route. The leader does not wait for a machine whose tasks have left the network.
fn is_usable(view: &View, route: &StaleRoute) -> bool {
    let is_live = |id| view.task(id).is_some_and(|task| task.status.state <= TaskState::RUNNING);
    route.clients.as_ref().is_none_or(|clients| clients.iter().any(is_live))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(waited: Duration, is_prompt: bool) -> StaleRoute {
        let (began, nodes) = (Instant::now(), vec!["n".into()]);
        StaleRoute { task: "a".into(), began, at: began + waited, nodes, clients: None, is_prompt }
    }

    #[test]
    #[should_panic(expected = "route to a, which has stopped after a drain of 1s at most")]
    fn drain_that_does_not_wait_for_a_machine_is_found() {
        Drains::default().excuse(&route(DRAIN_TIMEOUT, false));
        Drains::default().excuse(&route(DRAIN_TIMEOUT / 2, false));
    }

    #[test]
    #[should_panic(expected = "are up to date, and route to the stopped a")]
    fn route_of_a_prompt_machine_is_found_at_any_time() {
        Drains::default().excuse(&route(10 * DRAIN_TIMEOUT, true));
    }
}
