//! The invariants that hold at all times, checked on the store and on the processes that start.

use std::collections::{BTreeMap, BTreeSet};

use actors::{orchestrator::task::is_wanted, store::View};
use protocol::{
    id::{ServiceId, TaskId},
    objects::{Service, Task, TaskState},
    swarm::JobRun,
    wire::{node_status::State, restart_policy::RestartCondition},
    workload::RolloutPhase,
};

use super::version;

/// What the checks remember, because the store keeps only recent runs and tasks.
#[derive(Default)]
pub(super) struct Observations {
    /// The index of the last view that was checked.
    checked_index: u64,
    jobs: BTreeMap<ServiceId, JobObservations>,
    /// The tasks of jobs that have started, as `describe_start` names them.
    starts: BTreeSet<String>,
    /// The tasks whose node has been down.
    lost_tasks: BTreeSet<TaskId>,
}

/// All runs that the store has shown for one job.
#[derive(Default)]
struct JobObservations {
    /// The number of the run that each request has started, by the ID of the request.
    requested_runs: BTreeMap<String, u64>,
    /// The periods whose due times have had a run, or a recorded reason for having none. The key is
    /// the first due time of a period, and the value is the last.
    explained_periods: BTreeMap<i64, i64>,
}

impl JobObservations {
    /// Remembers the due times that a scheduled run covers, or which run a request has started. A
    /// client may repeat a request, but that must not start a second run (RUN-1).
    fn record(&mut self, run: &JobRun) {
        let is_scheduled = run.request_id.is_empty();
        let has_started = run.has_started();

        if is_scheduled {
            // `due_until` is set only if the record stands for several due times.
            self.explained_periods.insert(run.due_at, run.due_until.max(run.due_at));
        } else if has_started {
            let first = self.requested_runs.entry(run.request_id.clone()).or_insert(run.number);
            assert!(*first == run.number, "RUN-1: {run:?} repeats run {first}");
        }
    }

    /// Returns the ID of the request that has started a run, or `None` for a run of the schedule.
    fn request_of(&self, run: u64) -> Option<&String> {
        let (request, _) = self.requested_runs.iter().find(|(_, number)| **number == run)?;
        Some(request)
    }
}

impl Observations {
    /// Checks the replicas and canaries of all services. Also remembers the runs of jobs and the
    /// tasks on down nodes for later checks, because the store forgets both. A view that is no
    /// newer than the last one is skipped: after a crash, the remaining managers can be behind.
    pub(super) fn check_view(&mut self, view: &View) {
        if view.index() <= self.checked_index {
            return;
        }
        self.checked_index = view.index();

        for node in view.nodes().filter(|node| node.status.state() == State::Down) {
            self.lost_tasks.extend(view.tasks_on_node(&node.id).map(|task| task.id.clone()));
        }

        for service in view.services() {
            if let Some(runs) = service.runs() {
                let job = self.jobs.entry(service.id.clone()).or_default();
                runs.all().for_each(|run| job.record(run));
            }
            check_replica_range(service);
            if let RolloutPhase::Trial(_) = service.rollout_phase() {
                check_canaries(view, service);
            }
        }
    }

    /// Checks a job's task whose process has just started: the task must not repeat earlier work,
    /// unless its restart policy allows that, and must not overlap another run. Ignores tasks that
    /// belong to no job. `running` has the tasks of all processes.
    pub(super) fn check_start<'t>(&mut self, task: &Task, running: impl Iterator<Item = &'t Task>) {
        let Some(&run) = task.job_iteration.as_deref() else { return };
        let request = self.jobs.get(&task.service_id).and_then(|job| job.request_of(run));
        let start = describe_start(task, request);

        let is_first_start = self.starts.insert(start.clone());
        let may_restart =
            task.spec.restart.is_some_and(|policy| policy.condition() != RestartCondition::None);
        // RUN-1 allows one run for each request, and CRON-1 one run for each due time.
        let invariant = if request.is_some() { "RUN-1" } else { "CRON-1" };
        assert!(is_first_start || may_restart, "{invariant}: {start} runs again");

        let other = self.find_overlap(task, running);
        assert!(other.is_none(), "CRON-3: {start} runs beside {other:?}");
    }

    /// Returns a running task that belongs to the same job as `task`, but to another run. Lost
    /// tasks, whose node has been down, are exempt, because the leader cannot stop them.
    fn find_overlap<'t>(
        &self,
        task: &Task,
        running: impl Iterator<Item = &'t Task>,
    ) -> Option<&'t Task> {
        if self.lost_tasks.contains(&task.id) {
            return None;
        }

        running
            .filter(|other| other.service_id == task.service_id)
            .filter(|other| !self.lost_tasks.contains(&other.id))
            .find(|other| other.job_iteration != task.job_iteration)
    }

    /// Whether a due time of a job has had a run, or a recorded reason for having none.
    pub(super) fn is_explained(&self, job: &ServiceId, due_at: i64) -> bool {
        let Some(job) = self.jobs.get(job) else { return false };
        job.explained_periods.range(..=due_at).rev().any(|(_, last)| *last >= due_at)
    }
}

/// Names the work that a job's task does: its slot or node, and its request or else its due time,
/// as in `a_cron.1. Some("00000002")`. The task's ID is left out, so that two tasks which do the
/// same work get the same text.
fn describe_start(task: &Task, request: Option<&String>) -> String {
    let instance = task.name().replace(task.id.as_str(), "");
    // The leader appends the due time to the variables of a scheduled task.
    let due_time = task.spec.container().and_then(|container| container.env.last());
    format!("{instance} {:?}", request.or(due_time))
}

/// Checks that the replicas of an autoscaled service are within its range (SCALE-1).
fn check_replica_range(service: &Service) {
    let Some(rules) = service.spec.autoscale_rules() else { return };
    let Some(replicas) = service.spec.replicas() else { return };

    let is_in_range = (rules.min..=rules.max).contains(&replicas);
    assert!(is_in_range, "SCALE-1: {} has {replicas} replicas", service.name());
}

/// Checks a service whose canaries await their promotion: only canaries have the new spec, and the
/// slot of each canary still has its old task (CANARY-1).
fn check_canaries(view: &View, service: &Service) {
    let is_new = |task: &Task| service.task_spec().map(version) == Some(version(&task.spec));

    for task in view.tasks_of_service(&service.id).filter(|task| is_wanted(task) && is_new(task)) {
        let is_canary = task.update_iteration != 0;
        assert!(is_canary, "CANARY-1: {} has the new spec, and is no canary", task.name());

        let has_old_task = view
            .tasks_in_slot(&service.id, task.slot)
            .any(|other| !is_new(other) && other.desired_state != TaskState::SHUTDOWN);
        assert!(has_old_task, "CANARY-1: no old task is left beside {}", task.name());
    }
}
