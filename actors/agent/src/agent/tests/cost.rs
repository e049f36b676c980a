//! The work for one task does not grow with the number of tasks that have ended.

use std::time::Duration;

use protocol::{id::TaskId, wire::TaskState};
use tokio::time::sleep;

use super::{
    actors::simulate,
    manager::{Node, task},
};
use crate::agent::abort_on_drop::POLLS;

/// Returns how often the agent's actors poll a future while a task runs to its end beside this
/// many completed ones.
async fn polls_of_one_completion(completed: usize) -> u64 {
    let node = Node::default();
    let ended = (0..completed).map(|number| {
        let mut task = task(&format!("t{number}").into(), TaskState::Complete);
        task.status.get_or_insert_default().set_state(TaskState::Complete);
        task
    });
    let mut tasks = Vec::from_iter(ended);
    node.manager.assign(&tasks);
    let tree = node.boot();
    sleep(Duration::from_secs(1)).await;
    let (before, last) = (POLLS.get(), TaskId::from("last"));
    tasks.push(task(&last, TaskState::Complete));
    node.manager.assign(&tasks);
    node.until_reported(&last, TaskState::Running).await;
    node.machine.exit(&last, 0);
    node.until_reported(&last, TaskState::Complete).await;
    tree.abort();
    POLLS.get() - before
}

#[test]
fn completed_tasks_add_no_polls_to_the_next_completion() {
    simulate(async || {
        let (few, many) = (polls_of_one_completion(4).await, polls_of_one_completion(500).await);
        assert!(few > 0 && many < 2 * few, "{few} polls beside 4 tasks, {many} beside 500");
    });
}
