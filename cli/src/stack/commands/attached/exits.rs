//! Finds the containers that have exited by themselves since a deployment began.

use std::collections::{BTreeMap, BTreeSet};

use protocol::wire::{Task, TaskState, TaskStatus, update_status::UpdateState};
use rollout::convergence::ServiceSnapshot;
use swarm_client::object::{
    service::name,
    task::{is_wanted, state},
};

/// The exit code that Docker gives to a container that could not start.
const NOT_STARTED: i32 = 128;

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
}

impl ExitFinder {
    /// `earlier` are the tasks from before the deployment. Their exits so far are not found.
    pub(super) fn new(earlier: &[Task]) -> Self {
        let ended = earlier.iter().filter(|task| has_ended(task));
        let count_of = |task: &Task| (task.id.clone(), restart_count(task));

        Self {
            ended_task_ids: ended.map(|task| task.id.clone()).collect(),
            restart_counts: earlier.iter().map(count_of).collect(),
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
            }
        }
        exits
    }
}

/// Whether a service has a container that runs, or is about to get one.
pub(super) fn is_active(seen: &ServiceSnapshot) -> bool {
    let update = seen.service.update_status.as_ref().map(|status| status.state());
    let has_live_task = seen.tasks.iter().any(|task| is_wanted(task) && !has_ended(task));

    has_live_task || update == Some(UpdateState::Updating)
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
    Some(task.restarts()?.last_exit.as_ref()?.code)
}

/// Returns `None` for a task that has not ended, or that the cluster has stopped.
fn code_of_own_end(task: &Task) -> Option<i32> {
    if state(task) == TaskState::Complete {
        return Some(0);
    }
    if !matches!(state(task), TaskState::Failed | TaskState::Rejected) {
        return None;
    }

    let code = reported_code(task);
    Some(if code > 0 { code } else { NOT_STARTED })
}

#[cfg(test)]
mod tests {
    use protocol::wire::Version;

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
    fn failure_is_found_once_and_never_has_the_code_0() {
        let mut finder = ExitFinder::new(&[]);
        let tasks = vec![task("new", TaskState::Rejected)];

        assert_eq!(codes(&mut finder, tasks.clone()), [NOT_STARTED]);
        assert!(codes(&mut finder, tasks).is_empty());
    }
}
