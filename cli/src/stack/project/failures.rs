//! Shows what the tasks of a deployment report: the last output of those that have kept it from succeeding, and names that
//! their containers could not get.

use protocol::{
    compose_container::NAME_TAKEN,
    objects::unix_nanos,
    wire::{Task, TaskState},
};
use swarm_client::{
    Client, Error,
    object::task::{created, failure, is_running, service_name, state},
};

use crate::{logs, stack::objects, text};

/// How many lines of a task are shown, and of how many services.
const LINES_MAX: u32 = 15;
const SERVICES_MAX: usize = 3;

/// Warns of each running task whose `container_name` another container has.
pub(crate) async fn warn_of_taken_names(client: &mut Client, stack: &str) -> Result<(), Error> {
    let services = objects::services(client, stack).await?;

    for task in objects::tasks(client, &services).await?.iter().filter(|task| is_running(task)) {
        let remarks = task.status.iter().flat_map(|status| status.err.split("; "));
        for remark in remarks.filter(|remark| remark.starts_with(NAME_TAKEN)) {
            text::warn_line(format!("{}: {remark}", service_name(task)));
        }
    }
    Ok(())
}

/// Prints the cause and the last lines for each service that has a failed or unhealthy task of the deployment which
/// began at `since`, in nanoseconds of the leader's clock.
pub(crate) async fn show_failed_tasks(
    client: &mut Client,
    stack: &str,
    since: i64,
) -> Result<(), Error> {
    let services = objects::services(client, stack).await?;
    let mut tasks = objects::tasks(client, &services).await?;
    tasks.retain(|task| has_failed(task) && is_created_since(task, since));

    // `created` sorts the newest task first.
    tasks.sort_by(|one, other| {
        (&one.service_id, created(one)).cmp(&(&other.service_id, created(other)))
    });
    tasks.dedup_by(|later, first| later.service_id == first.service_id);

    for task in tasks.iter().take(SERVICES_MAX) {
        let lines = Box::pin(logs::last_lines(client, &task.id, LINES_MAX)).await?;

        let output = if lines.is_empty() { "it has printed nothing" } else { "its last lines:" };
        text::report_line(format!("{}: {}; {output}", service_name(task), failure(task)));
        for line in lines {
            text::report_line(format!("  {line}"));
        }
    }
    Ok(())
}

/// Whether a task has run and failed, or is kept from running by its health check.
fn has_failed(task: &Task) -> bool {
    let is_unhealthy = state(task) == TaskState::Starting && !failure(task).is_empty();
    state(task) == TaskState::Failed || is_unhealthy
}

fn is_created_since(task: &Task, since: i64) -> bool {
    let created_at = task.meta.and_then(|meta| meta.created_at);
    created_at.is_some_and(|created_at| unix_nanos(&created_at) >= since)
}
