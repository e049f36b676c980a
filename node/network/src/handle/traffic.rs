//! Takes a task out of its pools, and waits for the end of its connections.

use std::time::Duration;

use actors_agent::agent::traits::WantedNetworks;
use protocol::{
    stop,
    swarm::{NetworkUpdate, OverlayEndpoint, overlay_endpoint::State},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::NodeNetwork;
use crate::{
    apply::AppliedNetworks,
    kernel::{conntrack, namespace::within},
    logic::{router::has_outage, withdrawal::is_last_to_leave},
    programmer::blocking,
};

/// How often a task that stops looks for its connections.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl NodeNetwork {
    /// Returns the IDs of the tasks that this node keeps out of its pools, whatever the leader says.
    pub fn excluded_tasks(&self) -> watch::Receiver<Vec<String>> {
        self.shared.excluded.subscribe()
    }

    /// Takes a dead or unhealthy task out of the pools and names of this machine at once, which
    /// needs no leader, and asks the leader to do the same on the other machines.
    pub fn stop_traffic(&self, task_id: &str) {
        // A daemon that has just started may not have read the networks of its machine yet.
        let is_starting = *self.shared.wanted.borrow() == WantedNetworks::Unknown;

        self.shared.report.send_if_modified(|report| {
            let applied = self.shared.applied.borrow();
            let may_get_traffic = is_starting
                || endpoints(&applied, task_id)
                    .any(|endpoint| endpoint.state() != State::Drained || endpoint.is_fallback);
            let withdrawn = &mut report.withdrawn_tasks;
            if !may_get_traffic || withdrawn.iter().any(|id| id == task_id) {
                return false;
            }

            withdrawn.retain(|id| is_starting || endpoints(&applied, id).next().is_some());
            withdrawn.push(task_id.to_owned());
            true
        });
        self.shared.update_exclusions();
    }

    /// Reverts [`Self::stop_traffic`] for a task whose container is ready again.
    pub fn resume_traffic(&self, task_id: &str) {
        self.shared.report.send_modify(|report| report.withdrawn_tasks.retain(|id| id != task_id));
        self.shared.update_exclusions();
    }

    /// Takes a task out of its pools although the task should run, and waits for the other machines.
    pub async fn withdraw(&self, task_id: &str) {
        self.stop_traffic(task_id);
        self.await_withdrawal(task_id).await;
    }

    /// Waits until no machine gives a task new connections.
    pub async fn await_withdrawal(&self, task_id: &str) {
        let mut applied = self.shared.applied.subscribe();
        let is_drained = |applied: &AppliedNetworks| {
            endpoints(applied, task_id).all(|endpoint| endpoint.state() == State::Drained)
        };
        timeout(stop::WITHDRAWAL_TIMEOUT, applied.wait_for(is_drained)).await.ok();
    }

    /// Waits until the leader says that no task takes the new clients of a task with these aliases.
    pub async fn await_end_of_service(&self, task_id: &str, aliases: &[String]) {
        let has_ended = |wanted: &WantedNetworks| match wanted {
            WantedNetworks::Known(networks) => is_last_to_leave(networks, task_id, aliases),
            WantedNetworks::Unknown | WantedNetworks::Unsupported => false,
        };
        self.shared.wanted.subscribe().wait_for(has_ended).await.ok();
    }

    /// Waits for the end of a task's open connections, for `limit` at most. It waits only while another task
    /// serves, because waiting would otherwise lengthen an outage.
    pub async fn drain(&self, task_id: &str, limit: Duration) {
        let mut connections = 0;
        let ended = async {
            while !self.is_service_down(task_id) {
                let start = Instant::now();
                connections = self.connections(task_id).await;
                if connections == 0 {
                    return;
                }
                sleep(DRAIN_POLL_INTERVAL.max(start.elapsed())).await;
            }
        };
        if timeout(stop::drain_timeout(limit), ended).await.is_err() && connections > 0 {
            tracing::info!(task_id, connections, "task stops with open connections");
        }
    }

    /// Whether the service of a task has no task for new clients, in the kernel or in the leader's next update for it.
    fn is_service_down(&self, task_id: &str) -> bool {
        let shows_outage = |networks: &NetworkUpdate| {
            networks.networks.values().any(|network| has_outage(network, task_id))
        };

        let is_announced = match &*self.shared.wanted.borrow() {
            WantedNetworks::Known(wanted) => shows_outage(wanted),
            WantedNetworks::Unknown | WantedNetworks::Unsupported => false,
        };
        is_announced || shows_outage(&self.shared.applied.borrow().state.without_withdrawn())
    }

    /// Counts the open connections to a task. All of them pass the routers of its machine.
    async fn connections(&self, task_id: &str) -> usize {
        let addresses = self.shared.applied.borrow().interfaces_of(task_id);

        let node = self.shared.node.clone();
        let turn = self.polls.clone().acquire_owned().await;
        blocking(move || {
            let _turn = turn;
            let flows = addresses.into_iter().filter_map(|(vxlan_id, address)| {
                let find = || conntrack::find(|flow| flow.is_open && flow.server == address);
                within(&node.open_namespace(vxlan_id)?, find).ok()
            });
            flows.map(|flows| flows.len()).sum()
        })
        .await
    }
}

fn endpoints<'a>(
    applied: &'a AppliedNetworks,
    task_id: &'a str,
) -> impl Iterator<Item = &'a OverlayEndpoint> {
    applied
        .state
        .networks
        .networks
        .values()
        .filter_map(move |network| network.endpoints.get(task_id))
}
