//! The tasks of simplified agents: states that advance by themselves.

use protocol::{objects::TaskState, wire};

use crate::ending::Ending;

/// One task of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assigned {
    /// The desired state.
    pub desired: TaskState,
    /// The observed state.
    pub state: TaskState,
    /// How it ends if nothing stops it.
    pub ending: Option<Ending>,
}

impl Assigned {
    /// A task as a message describes it. `known` is what the agent knew before.
    pub(super) fn received(task: &wire::Task, known: Option<Self>, has_faults: bool) -> Self {
        let received = TaskState::from(task.status.as_ref().map_or(0, |status| status.state));
        let ending = || {
            let is_job = task.job_iteration.is_some();
            Ending::of(&task.id, is_job, task.spec.as_ref()?, has_faults)
        };
        Self {
            desired: task.desired_state.into(),
            state: known.map_or(received, |known| known.state.max(received)),
            ending: known.map_or_else(ending, |known| known.ending),
        }
    }

    /// The next state on the way to the desired one; `None` if the task has reached it or has ended.
    fn next(&self) -> Option<TaskState> {
        let next = if self.state > TaskState::RUNNING {
            return None;
        } else if self.desired > TaskState::COMPLETE {
            TaskState::SHUTDOWN
        } else if self.desired == TaskState::PREPARING {
            // Half of the tasks that would fail have no image. The others are prepared, as by an engine.
            let lacks_image = self.ending.is_some_and(|ending| ending.steps % 2 == 0);
            if lacks_image { TaskState::REJECTED } else { TaskState::READY }
        } else {
            self.desired.clamp(TaskState::ACCEPTED, TaskState::RUNNING)
        };
        (self.state < next).then_some(next)
    }

    /// Whether the state of the task will change although nothing else does.
    pub(super) fn has_next(&self) -> bool {
        self.next().is_some() || self.state == TaskState::RUNNING && self.ending.is_some()
    }

    /// Advances the task by one step, and returns whether its state has changed.
    pub(super) fn advance(&mut self) -> bool {
        if let Some(next) = self.next() {
            self.state = next;
            return true;
        }
        let Some(ending) = self.ending.as_mut().filter(|_| self.state == TaskState::RUNNING) else {
            return false;
        };
        ending.steps = ending.steps.saturating_sub(1);
        if ending.steps > 0 {
            return false;
        }
        let is_success = ending.exit_code == 0;
        self.state = if is_success { TaskState::COMPLETE } else { TaskState::FAILED };
        true
    }
}

#[cfg(test)]
mod tests {
    use protocol::id::TaskId;

    use super::*;
    use crate::fleet::{Agent, Fleet, agent_id};

    #[test]
    fn task_reaches_its_desired_state_and_ends_once() {
        let becomes = |state, desired| Assigned { desired, state, ending: None }.next();
        let (assigned, ready) = (TaskState::ASSIGNED, TaskState::READY);
        let (running, shutdown) = (TaskState::RUNNING, TaskState::SHUTDOWN);
        assert_eq!(becomes(assigned, running), Some(running));
        assert_eq!(becomes(assigned, ready), Some(ready));
        assert_eq!(becomes(ready, running), Some(running));
        assert_eq!(becomes(ready, TaskState::COMPLETE), Some(running));
        assert_eq!(becomes(ready, ready), None);
        assert_eq!(becomes(running, running), None);
        assert_eq!(becomes(running, shutdown), Some(shutdown));
        assert_eq!(becomes(shutdown, running), None);
    }

    #[test]
    fn task_of_a_job_completes_after_its_steps() {
        let (desired, state) = (TaskState::COMPLETE, TaskState::READY);
        let ending = Some(Ending { steps: 2, exit_code: 0, is_job: true });
        let mut task = Assigned { desired, state, ending };
        let states = [TaskState::RUNNING, TaskState::RUNNING, TaskState::COMPLETE];
        for state in states {
            assert!(task.has_next());
            task.advance();
            assert_eq!(task.state, state);
        }
        assert!(!task.has_next() && !task.advance());
    }

    #[test]
    fn task_from_before_the_end_of_the_faults_does_not_fail_after_it() {
        let becomes = |is_job| {
            let (fleet, running) = (Fleet::default(), TaskState::RUNNING);
            let ending = Some(Ending { steps: 2, exit_code: 1, is_job });
            let task = Assigned { desired: running, state: running, ending };
            let tasks = [(TaskId::from("a"), task)].into();
            fleet.agents.borrow_mut().insert(agent_id(1), Agent { tasks, ..Agent::default() });
            fleet.heal();
            let mut task = fleet.agents()[&agent_id(1)].tasks[&TaskId::from("a")];
            for _ in 0..3 {
                task.advance();
            }
            task.state
        };
        assert_eq!([becomes(true), becomes(false)], [TaskState::COMPLETE, TaskState::RUNNING]);
    }
}
