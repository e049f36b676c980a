//! When `--follow` ends: no task of the selected services, and none of the selected tasks, can write
//! another line. Managers never end such a subscription.

use std::{collections::BTreeSet, time::Duration};

use protocol::wire::{
    GetServiceRequest, GetTaskRequest, LogSelector, Service, Task, TaskState, list_tasks_request,
    select_by::By, service_spec::Mode,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Response, Status};

use crate::{
    connect::Client,
    convergence::{ChangeSignal, POLL_TIMEOUT, lost, watch, within},
    error::Error,
    object::{
        mode::{is_job, mode},
        task::{is_wanted, state},
    },
};

/// The minimum pause between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How many times as long as a poll the next pause lasts: a job with many tasks is expensive to list.
const PAUSE_FACTOR: u32 = 10;

/// The kinds of objects to watch, with their conditions.
type WatchedObjects = Vec<(&'static str, Option<By>)>;

/// Whether the selected logs are complete. After an error, they count as incomplete.
pub async fn has_ended(client: &mut Client, selector: &LogSelector) -> bool {
    matches!(within(POLL_TIMEOUT, awaited(client, selector)).await, Ok(None))
}

/// Waits until the selected logs are complete, and polls only after changes. The reader of the logs
/// reports a cluster that cannot be reached.
pub async fn wait_for_end(mut client: Client, selector: LogSelector) {
    loop {
        let start = Instant::now();
        let polled = within(POLL_TIMEOUT, poll(&mut client, &selector)).await;
        sleep(POLL_INTERVAL.max(start.elapsed().min(POLL_TIMEOUT) * PAUSE_FACTOR)).await;
        match polled {
            // The pause lets the last lines arrive, and a manager replace the last task of a job.
            Ok(None) if has_ended(&mut client, &selector).await => return,
            Ok(None) => {}
            Ok(Some(changed)) => changed.await,
            Err(_) => drop(client.reopen().await),
        }
    }
}

/// Returns a signal of the next change that may complete the logs; none if they are complete.
async fn poll(client: &mut Client, selector: &LogSelector) -> Result<Option<ChangeSignal>, Error> {
    let Some(objects) = awaited(client, selector).await? else { return Ok(None) };
    let changed = watch(client, objects.clone()).await;
    // The watch does not report what has changed before it began.
    Ok(match awaited(client, selector).await? {
        Some(still) if still == objects => Some(changed),
        Some(_) => Some(Box::pin(async {})),
        None => None,
    })
}

/// Returns the objects that decide about the first service or task whose logs are incomplete.
async fn awaited(
    client: &mut Client,
    selector: &LogSelector,
) -> Result<Option<WatchedObjects>, Error> {
    for id in &selector.service_ids {
        let request = GetServiceRequest { service_id: id.clone(), insert_defaults: false };
        let service = found(client.control.get_service(request).await)?.and_then(|it| it.service);
        let itself = ("service", Some(By::Id(id.clone())));
        if service.as_ref().is_some_and(runs_indefinitely) {
            return Ok(Some(vec![itself]));
        }
        let service_ids = vec![id.clone()];
        let filters = list_tasks_request::Filters { service_ids, ..Default::default() };
        let tasks = client.tasks(filters).await?;
        if service.is_some_and(|job| has_open_work(&job, &tasks))
            || may_write(client, &tasks).await?
        {
            let tasks = ("task", Some(By::ServiceId(id.clone())));
            return Ok(Some(vec![itself, tasks, ("node", None)]));
        }
    }
    for id in &selector.task_ids {
        let request = GetTaskRequest { task_id: id.clone() };
        let task = found(client.control.get_task(request).await)?.and_then(|it| it.task);
        if may_write(client, task.as_slice()).await? {
            return Ok(Some(vec![("task", Some(By::Id(id.clone()))), ("node", None)]));
        }
    }
    Ok(None)
}

fn found<T>(response: Result<Response<T>, Status>) -> Result<Option<T>, Status> {
    match response {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        response => response.map(|response| Some(response.into_inner())),
    }
}

/// Whether one of the tasks runs or will run. A task that should stop on a lost node does not count,
/// because its end may never be reported.
async fn may_write(client: &mut Client, tasks: &[Task]) -> Result<bool, Error> {
    let unfinished = || tasks.iter().filter(|task| state(task) <= TaskState::Running);
    if unfinished().any(is_wanted) {
        return Ok(true);
    }
    let nodes = unfinished().map(|task| task.node_id.clone()).filter(|id| !id.is_empty());
    let nodes: BTreeSet<_> = nodes.collect();
    Ok(!nodes.is_empty() && lost(client, nodes.clone()).await? != nodes)
}

/// Whether a service keeps getting tasks: it is no job, or a job whose schedule has a next run.
fn runs_indefinitely(service: &Service) -> bool {
    !is_job(service) || service.runs().is_some_and(|runs| runs.next_due().is_some())
}

/// Whether a job has a task to run, or has yet to get one, in its current iteration.
fn has_open_work(job: &Service, tasks: &[Task]) -> bool {
    // A scheduled or one-off job records its runs, and `ended_at` is 0 until a run ends.
    if let Some(runs) = job.runs() {
        return runs.all().any(|run| !run.has_ended());
    }

    let iteration = job.job_status.and_then(|status| status.job_iteration).unwrap_or_default();
    let current = || tasks.iter().filter(|it| it.job_iteration.unwrap_or_default() == iteration);
    // A failed task that is still wanted has yet to be replaced.
    if current().any(|task| is_wanted(task) && state(task) != TaskState::Complete) {
        return true;
    }
    let slots = current().map(|task| task.slot).collect::<BTreeSet<_>>().len() as u64;
    match mode(job) {
        Some(Mode::ReplicatedJob(job)) => slots < job.total_completions,
        Some(Mode::GlobalJob(_) | Mode::Global(_) | Mode::Replicated(_)) | None => slots == 0,
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{JobStatus, ReplicatedJob, ServiceSpec, TaskStatus, Version};

    use super::*;

    #[test]
    fn job_is_finished_when_every_slot_has_completed_or_failed_for_good() {
        use TaskState::{Complete, Failed, Running, Shutdown};

        let mode = Mode::ReplicatedJob(ReplicatedJob { max_concurrent: 1, total_completions: 2 });
        let job = Service {
            spec: Some(ServiceSpec { mode: Some(mode), ..ServiceSpec::default() }),
            job_status: Some(JobStatus {
                job_iteration: Some(Version { index: 1 }),
                last_execution: None,
            }),
            ..Service::default()
        };
        let task = |slot, index, desired: TaskState, state: TaskState| Task {
            slot,
            job_iteration: Some(Version { index }),
            desired_state: desired.into(),
            status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
            ..Task::default()
        };
        for (second, expected) in [
            (task(1, 1, Complete, Complete), false),
            (task(1, 1, Shutdown, Failed), false),
            (task(1, 1, Complete, Failed), true),
            (task(1, 1, Complete, Running), true),
            (task(1, 0, Complete, Complete), true),
            (task(0, 1, Shutdown, Failed), true),
        ] {
            let tasks = [task(0, 1, Complete, Complete), second];
            assert_eq!(has_open_work(&job, &tasks), expected, "{:?}", tasks[1]);
        }
    }
}
