//! How far the tasks of a run have come: whether any may still be active, and whether the run has succeeded or
//! failed, with the reason for users.
//!
//! An instance is a slot of a replicated job, or a node of a global job. A task is open if it runs,
//! will run, or may be restarted. The deadline limits how long a task may take to start.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actors_placement::{lost::is_lost, singleton::waiting_for};
use actors_state::store::View;
use protocol::{
    objects::{Node, Service, Task, TaskState},
    reason::without_cause,
    swarm::JobRun,
    wire::node_status::State,
    wire::service_spec::Mode,
    workload::TaskRole,
};

use crate::orchestrator::{
    instance::Instance,
    job::logic::{InstanceUse, completed, usage},
    restart_policy::stop_grace_period,
    task::{
        accepts_global_tasks, awaits_its_node, creation_order, is_current, is_evicted, is_global,
        is_stopping, is_wanted, last_updated,
    },
};

const NANOS_PER_SECOND: i128 = 1_000_000_000;

const NO_SUITABLE_NODE: &str = "no node is suitable";

/// The tasks of the active run, by their slot or node.
type RunTasks<'v> = BTreeMap<Instance, Vec<&'v Arc<Task>>>;

fn run_tasks<'v>(view: &'v View, job: &Service) -> RunTasks<'v> {
    let mut instances = RunTasks::new();
    for task in view.tasks_of_service(&job.id).filter(|task| is_current(job, task)) {
        instances.entry(Instance::of(job, task)).or_default().push(task);
    }
    instances
}

/// How a run that has started turns out.
pub(super) enum RunVerdict {
    Succeeded,
    Failed { reason: String },
}

/// Returns the tasks of a job that are running, will start, or may be restarted, including those left from
/// earlier runs. Only a task of the current run that has ended without completing may be restarted.
pub(super) fn open_tasks<'v>(
    view: &'v View,
    job: &'v Service,
) -> impl Iterator<Item = &'v Arc<Task>> {
    view.tasks_of_service(&job.id).filter(move |task| {
        let has_ended = task.status.state > TaskState::RUNNING;
        let may_restart = is_current(job, task) && task.status.state != TaskState::COMPLETE;
        is_wanted(task) && (!has_ended || may_restart)
    })
}

/// Whether all activity of a job has ended: no task is open, and no task is still stopping.
pub(super) fn is_quiet(view: &View, job: &Service) -> bool {
    open_tasks(view, job).next().is_none()
        && !view.tasks_of_service(&job.id).any(|task| is_stopping(view, task))
}

/// Explains why a run cannot end, if it waits for a singleton on a lost node.
pub(super) fn blockage(view: &View, job: &Service) -> Option<String> {
    let mut tasks = view.tasks_of_service(&job.id);
    let lost = tasks.find(|task| is_lost(view, task) && is_stopping(view, task))?;
    Some(format!("its node is down; {}", waiting_for(view, lost)))
}

/// Whether a task that the constraint enforcer has rejected may still be stopping. The node does not
/// report when such a task ends, so the task is assumed to run for its stop grace period after the
/// rejection.
pub(super) fn has_recent_eviction(view: &View, job: &Service, now: i64) -> bool {
    let now_nanos = i128::from(now) * NANOS_PER_SECOND;
    let is_in_grace_period = |task: &Task| {
        last_updated(task).abs_diff(now_nanos) <= stop_grace_period(&task.spec).as_nanos()
    };

    view.tasks_of_service(&job.id).any(|task| is_evicted(task) && is_in_grace_period(task))
}

/// Judges the active run; `None` while it may go on. The results of its tasks come first, so a run
/// that has completed does not fail because the leader looks at it late.
pub(super) fn verdict(view: &View, job: &Service, run: &JobRun, now: i64) -> Option<RunVerdict> {
    if let Some(verdict) = verdict_of_tasks(view, job) {
        return Some(verdict);
    }

    let rules = job.spec.schedule_rules();
    if let Some(timeout) = rules.timeout
        && has_elapsed(timeout, run.started_at, now)
    {
        let reason = format!("it did not end within its timeout of {timeout:?}");
        return Some(RunVerdict::Failed { reason });
    }

    let reason = late_or_lost_reason(view, job, run, rules.deadline, now)
        .or_else(|| superseded_reason(view, job))?;
    Some(RunVerdict::Failed { reason })
}

/// Explains why a run gives way to later ones: an error has kept all its tasks from starting, and the job has been
/// updated since. The run keeps its spec, so a corrected image or constraint would otherwise not help before the deadline.
fn superseded_reason(view: &View, job: &Service) -> Option<String> {
    if job.spec_for(TaskRole::Regular).spec.task == job.spec.task {
        return None;
    }

    let obstacle = start_obstacle(view, job)?;
    Some(format!("the job was updated while no task could start: {:.300}", without_cause(obstacle)))
}

/// Returns why a run has not begun: the newest task of each instance has an error, or a global job has no node.
fn start_obstacle<'v>(view: &'v View, job: &Service) -> Option<&'v str> {
    let instances = run_tasks(view, job);
    if instances.is_empty() {
        let has_no_node =
            is_global(job) && !view.nodes().any(|node| accepts_global_tasks(job, node));
        return has_no_node.then_some(NO_SUITABLE_NODE);
    }
    if instances.values().flatten().any(|task| may_have_run(task)) {
        return None;
    }

    let mut obstacle = None;
    for tasks in instances.into_values() {
        let newest = tasks.into_iter().max_by_key(|task| creation_order(task))?;
        if newest.status.err.is_empty() {
            return None;
        }
        obstacle = Some(&*newest.status.err);
    }
    obstacle
}

fn may_have_run(task: &Task) -> bool {
    let state = task.status.state;
    task.running_since != 0 || (state >= TaskState::STARTING && state != TaskState::REJECTED)
}

/// Whether `period` has surely elapsed between `since` and `now`. Both times are rounded down to
/// seconds, so a difference that equals the period can be almost a second short.
fn has_elapsed(period: Duration, since: i64, now: i64) -> bool {
    now.saturating_sub(since) > period.as_secs() as i64
}

/// Explains why a run cannot go on: it has got no task by the deadline, or each of its open tasks
/// has missed the deadline or lost its node. `None` while any task can make progress.
fn late_or_lost_reason(
    view: &View,
    job: &Service,
    run: &JobRun,
    deadline: Duration,
    now: i64,
) -> Option<String> {
    let Some(first) = open_tasks(view, job).next() else {
        // No task is open. The run is late only if it has had no task at all by the deadline.
        let has_tasks = view.tasks_of_service(&job.id).any(|task| is_current(job, task));
        if has_tasks || !has_elapsed(deadline, run.started_at, now) {
            return None;
        }
        return Some(late_start_reason(deadline, NO_SUITABLE_NODE));
    };

    let is_late = |task: &Task| {
        let created_at = task.meta.created_at.unwrap_or_default().seconds;
        task.status.state < TaskState::RUNNING && has_elapsed(deadline, created_at, now)
    };
    let are_all_late_or_lost =
        open_tasks(view, job).all(|task| is_late(task) || awaits_its_node(view, task));
    if !are_all_late_or_lost {
        return None;
    }

    // No open task can go on, so the first task gives the reason for all.
    if awaits_its_node(view, first) {
        return Some(lost_node_reason(first));
    }
    let status = &first.status;
    let obstacle = if status.err.is_empty() { &status.message } else { &status.err };
    Some(late_start_reason(deadline, obstacle))
}

/// Judges a run by the results of its tasks; `None` until all of them have ended for good. The run succeeds
/// if every instance has a completed task, even after failed attempts. Otherwise the newest failure gives
/// the reason.
fn verdict_of_tasks(view: &View, job: &Service) -> Option<RunVerdict> {
    // A task that was told to stop may still complete.
    if !is_quiet(view, job) {
        return None;
    }

    let instances = run_tasks(view, job);
    if !are_all_instances_over(view, job, &instances) {
        return None;
    }

    let failed_instances = instances.values().filter(|tasks| completed(job, tasks).is_none());
    let last_failed = failed_instances.flatten().max_by_key(|task| creation_order(task));
    match last_failed {
        Some(task) => Some(RunVerdict::Failed { reason: failure_reason(task) }),
        None => Some(RunVerdict::Succeeded),
    }
}

/// Whether every slot of a replicated job, or every suitable node of a global job, has had its last
/// task. A global job without any task still waits for a node.
fn are_all_instances_over(view: &View, job: &Service, instances: &RunTasks<'_>) -> bool {
    let is_over = |instance| {
        instances.get(&instance).is_some_and(|tasks| usage(job, tasks) == InstanceUse::Over)
    };

    if let Some(Mode::ReplicatedJob(mode)) = job.spec_for(TaskRole::Regular).spec.mode {
        return (0..mode.total_completions).all(|slot| is_over(Instance::Slot(slot)));
    }

    // After a restore or an upgrade, the stored release of a node is outdated until the node reports.
    let may_be_upgraded = |node: &Node| node.is_retired() && node.status.state() == State::Unknown;

    let mut nodes =
        view.nodes().filter(|node| accepts_global_tasks(job, node) || may_be_upgraded(node));
    !instances.is_empty() && nodes.all(|node| is_over(Instance::Node(node.id.clone())))
}

/// Explains why a task has not completed, once its run is over. A run waits for the tasks on every
/// reachable node, so a task that has reported no end has lost its node.
fn failure_reason(task: &Task) -> String {
    let has_reported_end = task.status.state > TaskState::RUNNING;
    if !has_reported_end {
        lost_node_reason(task)
    } else if task.status.err.is_empty() {
        format!("task {} was stopped", task.id)
    } else {
        format!("task {}: {:.300}", task.id, without_cause(&task.status.err))
    }
}

/// Words the failure of a run whose task has not started in time. The cause in `obstacle` is cut off,
/// because it can quote values that viewers must not read.
fn late_start_reason(deadline: Duration, obstacle: &str) -> String {
    format!("a task did not start within {deadline:?}: {:.300}", without_cause(obstacle))
}

fn lost_node_reason(task: &Task) -> String {
    format!("task {} has lost its node, and its result is unknown", task.id)
}
