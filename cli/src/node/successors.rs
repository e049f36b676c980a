//! Finds the services for whose new tasks `node drain --wait` waits.

use std::{collections::BTreeMap, time::Duration};

use protocol::{
    finding::FindingCode,
    remedy,
    wire::{Task, list_tasks_request},
};
use rollout::health::{ObstacleKind, TaskCondition};
use swarm_client::{
    Client, Error,
    convergence::{ServiceWaits, Stage},
    object::task::{is_wanted, service_name},
};
use tokio::time::{Instant, sleep};

use crate::text;

/// How long the leader may take to create and place the successors of all drained tasks.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Adds the services of drained tasks to the waits. Those with a replica that no node can take would never serve again,
/// and are left out.
pub(super) async fn add_waits(
    client: &mut Client,
    drained: &[Task],
    waits: &mut ServiceWaits,
) -> Result<(), Error> {
    let deadline = Instant::now() + PLACEMENT_TIMEOUT;
    let names_by_id =
        BTreeMap::from_iter(drained.iter().map(|task| (&task.service_id, service_name(task))));

    for (service_id, name) in names_by_id {
        let of_service = drained.iter().filter(|old| old.service_id == *service_id);
        let slots = Vec::from_iter(of_service.map(|old| old.slot));

        let service_ids = vec![service_id.clone()];
        let filters = list_tasks_request::Filters { service_ids, ..Default::default() };
        let list_tasks = async || client.tasks(filters.clone()).await;

        if has_slot_without_node(list_tasks, &slots, deadline).await? {
            let finding =
                FindingCode::NodeChange.of_service(name, "has a replica that no other node runs");
            text::findings::print(&[
                finding.with_remedy(format!("see {}", remedy::explain_service(name)))
            ]);
        } else {
            // This includes the successors that a slow leader has yet to place.
            waits.add(name, service_id, None, Stage::Running);
        }
    }
    Ok(())
}

/// Waits until the scheduler has decided on the successors in some slots, or until the deadline. Returns whether it has refused any.
async fn has_slot_without_node(
    mut list_tasks: impl AsyncFnMut() -> Result<Vec<Task>, Error>,
    slots: &[u64],
    deadline: Instant,
) -> Result<bool, Error> {
    loop {
        let tasks = list_tasks().await?;
        let placements = Vec::from_iter(slots.iter().map(|slot| Placement::of_slot(&tasks, *slot)));

        if !placements.contains(&Placement::Undecided) || Instant::now() >= deadline {
            return Ok(placements.contains(&Placement::Impossible));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// How far the scheduler has come with the task that should run in a slot.
#[derive(Debug, PartialEq, Eq)]
enum Placement {
    /// The task does not exist yet, or the scheduler has not looked at it.
    Undecided,
    Placed,
    /// The scheduler has found no node.
    Impossible,
}

impl Placement {
    fn of_slot(tasks: &[Task], slot: u64) -> Self {
        let Some(successor) = tasks.iter().find(|task| task.slot == slot && is_wanted(task)) else {
            return Self::Undecided;
        };

        if !successor.node_id.is_empty() {
            Self::Placed
        } else if TaskCondition::of(successor).is_held_by(ObstacleKind::Placement) {
            Self::Impossible
        } else {
            Self::Undecided
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::TaskState;

    use super::*;

    fn pending_task(node_id: &str, error: &str) -> Task {
        let mut task = Task { slot: 1, node_id: node_id.into(), ..Default::default() };
        task.set_desired_state(TaskState::Running);

        let status = task.status.get_or_insert_default();
        status.set_state(TaskState::Pending);
        status.err = error.into();
        task
    }

    #[test]
    fn only_a_refusal_of_the_scheduler_shows_that_no_node_runs_a_replica() {
        assert_eq!(Placement::of_slot(&[], 1), Placement::Undecided);
        assert_eq!(Placement::of_slot(&[pending_task("", "")], 1), Placement::Undecided);
        assert_eq!(Placement::of_slot(&[pending_task("n2", "")], 1), Placement::Placed);

        let refused = pending_task("", "no suitable node");
        assert_eq!(Placement::of_slot(&[refused], 1), Placement::Impossible);
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_counts_only_if_it_comes_before_the_deadline() {
        for (seconds_until_refusal, is_refused) in [(14, true), (16, false)] {
            let refusal_time = Instant::now() + Duration::from_secs(seconds_until_refusal);
            let list_tasks = async || {
                let error = if Instant::now() < refusal_time { "" } else { "no suitable node" };
                Ok(vec![pending_task("", error)])
            };

            let deadline = Instant::now() + PLACEMENT_TIMEOUT;
            let outcome = has_slot_without_node(list_tasks, &[1], deadline).await;

            assert_eq!(outcome.unwrap(), is_refused, "{seconds_until_refusal}");
        }
    }
}
