//! Finds the containers that have exited by themselves since a deployment began.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    swarm::container_exit::Cause,
    wire::{Task, TaskState, TaskStatus, update_status::UpdateState},
};
use rollout::{
    convergence::ServiceSnapshot,
    object::{mode::is_global, task::Instance},
};
use swarm_client::object::{
    service::name,
    task::{is_wanted, state},
};

/// The exit code that Docker gives to a container that could not start.
const NOT_STARTED: i32 = 128;

/// The exit code of a program that SIGTERM has ended. It replaces the 0 of a program that has obeyed a stop, and so has not
/// done its work.
const TERMINATED: i32 = 143;

/// How many replicas of a service have had an exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExitedReplicas {
    All,
    /// The others run, or are about to.
    NotYetAll,
    /// The others will not run, as after an update that has been paused.
    OnlySome,
}

/// The end of one run of a container.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ContainerExit {
    /// The full name of its service.
    pub(super) service: String,
    pub(super) code: i32,
}

/// What is known of the tasks of a project, so that each exit is found once.
pub(super) struct ExitFinder {
    ended_task_ids: BTreeSet<String>,
    /// How often the container of each task has been restarted.
    restart_counts: BTreeMap<String, u64>,
    /// The replicas that have had an exit, by the ID of their service.
    exited: BTreeMap<String, BTreeSet<Instance>>,
}

impl ExitFinder {
    /// `earlier` are the tasks from before the deployment. Their exits so far are not found.
    pub(super) fn new(earlier: &[Task]) -> Self {
        let ended = earlier.iter().filter(|task| has_ended(task));
        let count_of = |task: &Task| (task.id.clone(), restart_count(task));

        Self {
            ended_task_ids: ended.map(|task| task.id.clone()).collect(),
            restart_counts: earlier.iter().map(count_of).collect(),
            exited: BTreeMap::new(),
        }
    }

    /// Whether the end of a task has not been found yet.
    pub(super) fn is_open(&self, task: &Task) -> bool {
        !self.ended_task_ids.contains(&task.id)
    }

    /// Returns the tasks of the deployed version whose end has not been found yet.
    pub(super) fn open_tasks<'s>(&self, seen: &'s ServiceSnapshot) -> Vec<&'s Task> {
        let is_included = |task: &&Task| {
            let is_current = seen.up_to_date.contains(&task.id)
                || task.spec_version == seen.service.spec_version;
            is_current && self.is_open(task)
        };

        seen.tasks.iter().filter(is_included).collect()
    }

    /// Returns the exits that a snapshot shows for the first time. A stop by the cluster, as in an update, is none.
    pub(super) fn take_new_exits(&mut self, seen: &ServiceSnapshot) -> Vec<ContainerExit> {
        let mut exits = Vec::new();

        for task in self.open_tasks(seen) {
            let known_count = self.restart_counts.insert(task.id.clone(), restart_count(task));
            let has_restarted = restart_count(task) > known_count.unwrap_or(0);
            if has_ended(task) {
                self.ended_task_ids.insert(task.id.clone());
            }

            let code =
                if has_restarted { code_before_restart(task) } else { code_of_own_end(task) };
            if let Some(code) = code {
                exits.push(ContainerExit { service: name(&seen.service).to_owned(), code });
                let replicas = self.exited.entry(seen.service.id.clone()).or_default();
                replicas.insert(replica_of(seen, task));
            }
        }
        exits
    }

    /// Returns how many replicas of a service have had an exit, or `None` if none has.
    pub(super) fn exited_replicas(&self, seen: &ServiceSnapshot) -> Option<ExitedReplicas> {
        let exited = self.exited.get(&seen.service.id)?;
        let replicas = seen.service.spec.as_ref().and_then(|spec| spec.replicas()).unwrap_or(0);
        let lacks_exits = (exited.len() as u64) < replicas;

        let mut live = seen.tasks.iter().filter(|task| is_live(task));
        let has_unfinished_task = live.any(|task| !exited.contains(&replica_of(seen, task)));

        Some(if has_unfinished_task || (lacks_exits && is_updating(seen)) {
            ExitedReplicas::NotYetAll
        } else if lacks_exits {
            ExitedReplicas::OnlySome
        } else {
            ExitedReplicas::All
        })
    }
}

/// Whether a service has a container that runs, or is about to get one.
pub(super) fn is_active(seen: &ServiceSnapshot) -> bool {
    seen.tasks.iter().any(is_live) || is_updating(seen)
}

fn is_live(task: &Task) -> bool {
    is_wanted(task) && !has_ended(task)
}

fn is_updating(seen: &ServiceSnapshot) -> bool {
    seen.service
        .update_status
        .as_ref()
        .is_some_and(|status| status.state() == UpdateState::Updating)
}

fn replica_of(seen: &ServiceSnapshot, task: &Task) -> Instance {
    Instance::of(task, is_global(&seen.service))
}

/// Returns the code with which the container of an ended task has exited.
pub(super) fn reported_code(task: &Task) -> i32 {
    let container = task.status.as_ref().and_then(TaskStatus::container);

    container.map_or(0, |container| container.exit_code)
}

fn has_ended(task: &Task) -> bool {
    state(task) > TaskState::Running
}

fn restart_count(task: &Task) -> u64 {
    task.restarts().map_or(0, |restarts| restarts.count)
}

fn code_before_restart(task: &Task) -> Option<i32> {
    let exit = task.restarts()?.last_exit.as_ref()?;
    let was_stopped = exit.cause() == Cause::OutsideStop || !exit.error.is_empty();

    Some(if exit.code == 0 && was_stopped { TERMINATED } else { exit.code })
}

/// Returns `None` for a task that has not ended, or that the cluster has stopped.
fn code_of_own_end(task: &Task) -> Option<i32> {
    if state(task) == TaskState::Complete {
        let container = task.status.as_ref().and_then(TaskStatus::container);
        let was_stopped = container.is_some_and(|container| container.is_ended_from_outside);
        return Some(if was_stopped { TERMINATED } else { 0 });
    }
    if !matches!(state(task), TaskState::Failed | TaskState::Rejected) {
        return None;
    }

    let code = reported_code(task);
    Some(if code > 0 { code } else { NOT_STARTED })
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        ContainerStatus, ReplicatedService, Version, service_spec::Mode, task_status::RuntimeStatus,
    };

    use super::*;

    fn task(id: &str, state: TaskState) -> Task {
        let status = Some(TaskStatus { state: state.into(), ..Default::default() });
        Task { id: id.to_owned(), status, ..Default::default() }
    }

    fn codes(finder: &mut ExitFinder, tasks: Vec<Task>) -> Vec<i32> {
        let seen = ServiceSnapshot { tasks, ..Default::default() };
        finder.take_new_exits(&seen).into_iter().map(|exit| exit.code).collect()
    }

    #[test]
    fn success_of_an_earlier_run_is_no_exit() {
        let earlier = vec![task("old", TaskState::Complete)];

        assert!(codes(&mut ExitFinder::new(&earlier), earlier).is_empty());
    }

    #[test]
    fn stop_by_an_update_and_crash_of_the_old_version_are_no_exits() {
        let stopped = task("stopped", TaskState::Shutdown);
        let outdated =
            Task { spec_version: Some(Version { index: 1 }), ..task("old", TaskState::Failed) };

        assert!(codes(&mut ExitFinder::new(&[]), vec![stopped, outdated]).is_empty());
    }

    #[test]
    fn program_that_obeys_docker_stop_has_not_succeeded() {
        let container = ContainerStatus { is_ended_from_outside: true, ..Default::default() };
        let mut stopped = task("new", TaskState::Complete);
        stopped.status.as_mut().unwrap().runtime_status = Some(RuntimeStatus::Container(container));

        assert_eq!(codes(&mut ExitFinder::new(&[]), vec![stopped]), [TERMINATED]);
    }

    #[test]
    fn exit_of_one_replica_does_not_stand_for_the_other() {
        for (second, expected) in [
            (TaskState::Running, ExitedReplicas::NotYetAll),
            (TaskState::Complete, ExitedReplicas::All),
            (TaskState::Shutdown, ExitedReplicas::OnlySome),
        ] {
            let tasks = vec![task("a", TaskState::Complete), Task { slot: 2, ..task("b", second) }];
            let mut seen = ServiceSnapshot { tasks, ..Default::default() };
            seen.service.spec.get_or_insert_default().mode =
                Some(Mode::Replicated(ReplicatedService { replicas: 2 }));

            let mut finder = ExitFinder::new(&[]);
            finder.take_new_exits(&seen);

            assert_eq!(finder.exited_replicas(&seen), Some(expected));
        }
    }

    #[test]
    fn failure_is_found_once_and_never_has_the_code_0() {
        let mut finder = ExitFinder::new(&[]);
        let tasks = vec![task("new", TaskState::Rejected)];

        assert_eq!(codes(&mut finder, tasks.clone()), [NOT_STARTED]);
        assert!(codes(&mut finder, tasks).is_empty());
    }
}
