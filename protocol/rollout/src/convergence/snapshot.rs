//! A service with its tasks at one moment, and what that moment alone shows.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    swarm::ServiceObservation,
    wire::{Service, Task, TaskSpec, TaskState, service_spec::Mode},
};

use crate::{
    health::TaskCondition,
    object::{
        mode::{is_global, is_job, mode},
        task::{Instance, created, is_running, is_wanted, state},
    },
};

/// A service and its tasks, as the manager returned them in one poll.
#[derive(Clone, Debug, Default)]
pub struct ServiceSnapshot {
    pub service: Service,
    /// How many tasks should run.
    pub desired: u64,
    pub tasks: Vec<Task>,
    /// The IDs of the tasks that match the current spec. Tasks that should stop may be left out after the first poll
    /// of a spec version.
    pub up_to_date: BTreeSet<String>,
    /// The nodes of the tasks that are down or removed.
    pub lost_nodes: BTreeSet<String>,
}

impl ServiceSnapshot {
    /// Returns the running tasks whose specs mount a local volume. [`Self::bound_to_nodes`] also considers constraints
    /// and the volumes of images.
    pub fn with_volumes(&self) -> impl Iterator<Item = &Task> {
        let mounts_volume = |spec: &TaskSpec| spec.binding_mounts().next().is_some();

        let running = self.tasks.iter().filter(|task| is_wanted(task) && is_running(task));
        running.filter(move |task| task.spec.as_ref().is_some_and(mounts_volume))
    }

    /// Returns the running tasks that volumes, constraints or lasting containers may bind to their nodes. If its node
    /// goes down, such a task can stay there instead of being replaced, and still shows its last state, RUNNING.
    pub fn bound_to_nodes(&self) -> impl Iterator<Item = &Task> {
        // A change of constraints need not replace a task, so both specs count.
        let is_constrained =
            self.service.spec.as_ref().is_some_and(|spec| !spec.constraints().is_empty());
        let may_be_bound = move |spec: &TaskSpec| {
            let constraints =
                spec.placement.as_ref().map_or(&[][..], |placement| &placement.constraints);
            let may_be_pinned = is_constrained || !constraints.is_empty();
            spec.may_have_local_volumes() || (may_be_pinned && !is_global(&self.service))
        };

        let running = self.tasks.iter().filter(|task| is_wanted(task) && is_running(task));
        running.filter(move |task| {
            task.restarts().is_some() || task.spec.as_ref().is_some_and(may_be_bound)
        })
    }

    /// Returns the tasks that should stop and have not stopped on their nodes.
    pub fn leaving(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter().filter(|task| is_stopping(task))
    }

    /// Whether every task that should run is running.
    pub fn is_settled(&self) -> bool {
        self.tasks.iter().filter(|task| is_wanted(task)).all(is_running)
    }

    /// Whether the service serves, has completed, or is meant to have no task now. No wait succeeds otherwise.
    pub fn is_up(&self) -> bool {
        let needs_no_task = match mode(&self.service) {
            _ if self.service.runs().is_some() => true,
            Some(Mode::ReplicatedJob(job)) => job.total_completions == 0,
            Some(_) | None => self.desired == 0,
        };

        needs_no_task || self.tasks.iter().any(|task| self.serves(task) || self.has_completed(task))
    }

    /// Returns how one of the tasks is doing.
    pub fn condition<'t>(&self, task: &'t Task) -> TaskCondition<'t> {
        let reported = TaskCondition::of(task);
        let is_node_lost = is_on_node(task) && self.lost_nodes.contains(&task.node_id);

        if is_node_lost { reported.on_lost_node() } else { reported }
    }

    /// Whether a task serves, and should go on.
    pub(super) fn serves(&self, task: &Task) -> bool {
        is_wanted(task) && self.condition(task).is_serving()
    }

    /// Whether a task has exited with 0, and is not about to be deleted.
    pub(super) fn has_completed(&self, task: &Task) -> bool {
        self.condition(task) == TaskCondition::Completed && !is_to_go(task)
    }

    /// Whether a task serves with the current spec or, for a job, has completed.
    pub(super) fn is_done(&self, task: &Task) -> bool {
        if is_job(&self.service) {
            return self.has_completed(task);
        }
        self.serves(task) && self.up_to_date.contains(&task.id)
    }

    /// Returns the tasks by instance, the newest first.
    pub(super) fn instances(&self) -> Instances<'_> {
        let is_global = is_global(&self.service);
        let mut instances = Instances::new();
        // The task of a project waits for its lost node, but a global service does not need that node.
        let is_set_aside = |task: &Task| {
            is_global && task.restarts().is_some() && self.condition(task) == TaskCondition::Lost
        };
        for task in self.tasks.iter().filter(|task| !is_set_aside(task)) {
            instances.entry(Instance::of(task, is_global)).or_default().push(task);
        }
        instances.values_mut().for_each(|tasks| tasks.sort_by_key(|task| created(task)));
        instances
    }
}

/// The tasks of each instance, the newest first.
pub(super) type Instances<'s> = BTreeMap<Instance, Vec<&'s Task>>;

impl From<ServiceObservation> for ServiceSnapshot {
    fn from(observed: ServiceObservation) -> Self {
        Self {
            service: observed.service.unwrap_or_default(),
            desired: observed.desired,
            tasks: observed.tasks,
            up_to_date: observed.up_to_date.into_iter().collect(),
            lost_nodes: observed.lost_nodes.into_iter().collect(),
        }
    }
}

/// Whether the task has given up its instance: it should be deleted, or is only kept for its logs.
pub(super) fn is_to_go(task: &Task) -> bool {
    task.desired_state >= TaskState::Remove as i32 || task.is_stopped_with_service()
}

/// Whether a node has the task and has not reported its end.
pub(super) fn is_on_node(task: &Task) -> bool {
    (TaskState::Assigned..=TaskState::Running).contains(&state(task))
}

/// Whether a task should stop and its node has not reported its end.
pub(super) fn is_stopping(task: &Task) -> bool {
    !is_wanted(task) && is_on_node(task)
}

pub(super) fn error(task: &Task) -> &str {
    task.status
        .as_ref()
        .map_or("", |status| if status.err.is_empty() { &status.message } else { &status.err })
}

/// Describes how a task ended: its state, and its error if it has one.
pub(super) fn end(task: &Task) -> String {
    match (state(task).as_str_name(), error(task)) {
        (state, "") => state.to_owned(),
        (state, error) => format!("{state}: {error}"),
    }
}
