//! Decides whether the cluster keeps a majority of its managers while one of them restarts.

use std::time::Duration;

use protocol::wire::Node;
use swarm_client::Error;
use tokio::time::{Instant, sleep};

use super::formation::is_reachable_manager;

const MAJORITY_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns whether the other managers have a majority. It waits a while for one, because the leader
/// can still list a manager that has just restarted as unreachable.
pub(super) async fn await_majority_without(
    restarted_id: &str,
    mut read_nodes: impl AsyncFnMut() -> Result<Vec<Node>, Error>,
) -> Result<bool, Error> {
    let deadline = Instant::now() + MAJORITY_TIMEOUT;

    while Instant::now() < deadline {
        let nodes = read_nodes().await?;
        if keeps_majority(&nodes, restarted_id) {
            return Ok(true);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(false)
}

/// Whether the cluster keeps its leader while one manager restarts. An only manager has no choice.
fn keeps_majority(nodes: &[Node], restarted_id: &str) -> bool {
    let managers = Vec::from_iter(nodes.iter().filter(|node| node.manager_status.is_some()));
    let others =
        managers.iter().filter(|node| node.id != restarted_id && is_reachable_manager(node));

    managers.len() == 1 || 2 * others.count() > managers.len()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        ManagerStatus,
        raft_member_status::Reachability::{self, Reachable, Unreachable},
    };

    use super::*;

    /// The ID of the first of [`managers`].
    const FIRST: &str = "0";

    fn managers(states: &[Reachability]) -> Vec<Node> {
        let mut nodes = Vec::new();

        for (number, state) in states.iter().enumerate() {
            let status = ManagerStatus { reachability: (*state).into(), ..Default::default() };
            nodes.push(Node {
                id: number.to_string(),
                manager_status: Some(status),
                ..Default::default()
            });
        }
        nodes
    }

    /// Whether the first of three managers may restart, if the third is unreachable for a time.
    async fn may_restart_during_outage(outage: Duration) -> bool {
        let began = Instant::now();
        let read_nodes = async || {
            let third = if began.elapsed() < outage { Unreachable } else { Reachable };
            Ok(managers(&[Reachable, Reachable, third]))
        };

        await_majority_without(FIRST, read_nodes).await.unwrap()
    }

    #[test]
    fn restart_needs_a_majority_of_the_other_managers() {
        assert!(keeps_majority(&managers(&[Reachable]), FIRST));
        assert!(keeps_majority(&managers(&[Reachable; 3]), FIRST));
        assert!(!keeps_majority(&managers(&[Reachable; 2]), FIRST));
        assert!(!keeps_majority(&managers(&[Reachable, Reachable, Unreachable]), FIRST));
    }

    #[tokio::test(start_paused = true)]
    async fn restart_waits_for_a_manager_that_is_briefly_unreachable() {
        assert!(may_restart_during_outage(Duration::from_secs(5)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn restart_is_refused_if_a_manager_stays_unreachable() {
        assert!(!may_restart_during_outage(Duration::from_secs(60)).await);
    }
}
