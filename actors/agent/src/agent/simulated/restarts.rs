//! Restarts of the containers of a simulated machine.

use std::time::Duration;

use protocol::{id::TaskId, swarm::container_exit::Cause, wire};
use tokio::time::Instant;

use super::{Process, SimulatedExecutor, State};

/// The circumstances of one restart.
#[derive(Clone, Debug)]
pub struct RestartRecord {
    pub task: TaskId,
    /// Whether the node knew that the task must stop.
    pub was_told_to_stop: bool,
    /// Whether a process of the last run was left.
    pub had_survivor: bool,
    /// Whether the last run had ended while no daemon ran.
    pub follows_reboot: bool,
}

impl SimulatedExecutor {
    /// Lets the main process of a task fail, while its child lives on for some time.
    pub fn crash_with_survivor(&self, task: &TaskId, time: Duration) {
        self.0.change(task, |process| process.survivor_until = Some(Instant::now() + time));
        self.exit(task, 1);
    }

    /// Lets each exit look as if it had happened some time ago, as with an engine that is slow to show it.
    pub fn backdate_exits(&self, time: Duration) {
        self.0.time_since_exit.set(time);
    }

    /// Returns the restarts since the last call.
    pub fn take_restarts(&self) -> Vec<RestartRecord> {
        self.0.restarts.take()
    }
}

impl Process {
    pub(super) fn survivor_time(&self) -> Duration {
        self.survivor_until.map_or(Duration::ZERO, |until| until - Instant::now())
    }
}

impl State {
    /// Notes what a new controller finds.
    pub(super) fn adopt(&self, task: &TaskId) {
        if let Some(process) = self.processes.borrow_mut().get_mut(task) {
            process.has_ended_unobserved = process.exit_code.is_some();
        }
    }

    pub(super) fn record_assignment(&self, task: &wire::Task) {
        let id = TaskId::from(task.id.as_str());
        if let Some(process) = self.processes.borrow_mut().get_mut(&id) {
            process.should_stop |= task.desired_state() >= wire::TaskState::Shutdown;
        }

        match task.restart_permit {
            Some(_) => self.permits.borrow_mut().insert(id),
            None => self.permits.borrow_mut().remove(&id),
        };
    }

    pub(super) fn exit_cause(&self, task: &TaskId) -> Option<Cause> {
        let process = self.process(task);
        if process.exit_code.is_none() || !self.permits.borrow().contains(task) {
            None
        } else if process.has_ended_unobserved {
            Some(Cause::Unobserved)
        } else if self.engine_fault.get().is_some() {
            Some(Cause::Interruption)
        } else {
            Some(Cause::Crash)
        }
    }

    pub(super) fn restart(&self, task: &TaskId) {
        let before = self.process(task);
        if before.is_running() {
            return;
        }

        self.restarts.borrow_mut().push(RestartRecord {
            task: task.clone(),
            was_told_to_stop: before.should_stop,
            had_survivor: !before.survivor_time().is_zero(),
            follows_reboot: before.has_ended_unobserved,
        });
        self.change(task, |process| {
            process.starts += 1;
            process.exit_code = None;
            process.has_ended_unobserved = false;
        });
    }
}
