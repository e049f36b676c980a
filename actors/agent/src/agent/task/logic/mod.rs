//! The lifecycle of one task: selects operations, evaluates their results, and decides which
//! changes interrupt them. Runs nothing itself; every event returns commands.

pub(super) mod operations;
mod restart_policy;
mod restarts;
pub(super) mod stall;

use prost_types::Timestamp;
use protocol::wire;

use crate::agent::{Assignment, traits::ExecutorError};

use operations::{Operation, RetryDecision, RuntimeStatus, has_ended, next_operation};

/// An event of a task.
#[derive(Debug)]
pub(super) enum TaskEvent {
    /// The current assignment, which may have changed.
    Assigned(Assignment),
    /// The running operation has ended.
    Ended(Result<(), ExecutorError>, RuntimeStatus),
    /// The agent has received the published status.
    Published,
    /// The retry delay has elapsed.
    RetryDue,
}

/// A command for the actor of the task. Commands run in order.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "commands are run at once, and never stored")]
pub(super) enum Command {
    /// Cancels the running operation or the retry delay.
    Cancel,
    /// Starts an operation. `TaskEvent::Ended` follows.
    Run(Operation),
    /// Sends the status to the agent. `TaskEvent::Published` follows.
    Publish(wire::TaskStatus),
    /// Waits for the retry delay. `TaskEvent::RetryDue` follows.
    Retry,
    /// Logs an error that does not become part of the status.
    LogFailure(Operation, String),
    /// Tells the agent that the removal of an unassigned task has finished.
    Finish {
        /// Whether the removal was complete.
        clean: bool,
    },
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum TaskPhase {
    /// Nothing to do until the task changes.
    Idle,
    /// An operation is running.
    Running(Operation),
    /// The agent is receiving a status.
    Publishing(RetryDecision),
    /// The operation is retried after a delay.
    Waiting,
    /// The removal has finished.
    Finished,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ControllerState {
    Unresolved,
    Resolved,
    Unsupported,
}

/// One task, from its first assignment to this node until its removal.
#[derive(Debug)]
pub(super) struct TaskLifecycle {
    assignment: Assignment,
    controller: ControllerState,
    /// Whether the controller has an outdated version of the task.
    stale: bool,
    /// Whether the task had already ended when this lifecycle began, or was abandoned, and may have
    /// left running processes.
    needs_cleanup: bool,
    /// Whether the delay before the next restart is over.
    has_paused: bool,
    phase: TaskPhase,
}

impl TaskLifecycle {
    /// Continues a task from its status. Also returns the first commands.
    pub(super) fn begin(mut assignment: Assignment) -> (Self, Vec<Command>) {
        assignment.status.remove_restart_summary();

        let needs_cleanup = has_ended(assignment.status.state());
        let mut lifecycle = Self {
            assignment,
            controller: ControllerState::Unresolved,
            stale: false,
            needs_cleanup,
            has_paused: false,
            phase: TaskPhase::Idle,
        };
        let commands = lifecycle.proceed();
        (lifecycle, commands)
    }

    /// The task as last assigned, for the controller.
    pub(super) fn task(&self) -> &wire::Task {
        &self.assignment.task
    }

    /// The task with its last status, from which a new controller learns what an earlier daemon has seen.
    pub(super) fn task_with_status(&self) -> wire::Task {
        wire::Task { status: Some(self.assignment.status.clone()), ..self.task().clone() }
    }

    pub(super) fn is_restarting(&self) -> bool {
        self.assignment.status.is_restarting()
    }

    /// Handles an event and returns the resulting commands.
    pub(super) fn step(&mut self, input: TaskEvent, now: Timestamp) -> Vec<Command> {
        match (input, self.phase) {
            (_, TaskPhase::Finished) => Vec::new(),
            (TaskEvent::Assigned(assignment), _) => self.assigned(assignment),
            (TaskEvent::Ended(result, runtime), TaskPhase::Running(operation)) => {
                self.ended(operation, result, runtime, now)
            }
            (TaskEvent::Published, TaskPhase::Publishing(decision)) => self.continue_with(decision),
            (TaskEvent::RetryDue, TaskPhase::Waiting) => self.proceed(),
            // These belong to an operation that a change has interrupted.
            (TaskEvent::Ended(..) | TaskEvent::Published | TaskEvent::RetryDue, _) => Vec::new(),
        }
    }

    fn assigned(&mut self, new: Assignment) -> Vec<Command> {
        let held = &mut self.assignment;
        let lowered = new.task.desired_state < held.task.desired_state;
        let changed = !lowered && new.task != held.task;
        if changed {
            held.task = new.task;
            self.stale = true;
        }
        let leaves = held.is_assigned && !new.is_assigned;
        held.is_assigned = new.is_assigned;
        if !changed && !leaves {
            return Vec::new();
        }
        match self.phase {
            TaskPhase::Idle => self.proceed(),
            // Nothing interrupts a removal, because an unassigned task cannot be assigned again.
            TaskPhase::Running(Operation::Remove)
            | TaskPhase::Publishing(_)
            | TaskPhase::Finished => Vec::new(),
            TaskPhase::Running(_) | TaskPhase::Waiting => {
                let mut commands = vec![Command::Cancel];
                commands.extend(self.proceed());
                commands
            }
        }
    }

    fn ended(
        &mut self,
        operation: Operation,
        result: Result<(), ExecutorError>,
        runtime: RuntimeStatus,
        now: Timestamp,
    ) -> Vec<Command> {
        let failure = match (operation, &result) {
            (Operation::Update | Operation::Remove | Operation::End, Err(error)) => {
                Some(error.to_string())
            }
            (Operation::Resolve, Err(error)) if !self.assignment.is_assigned => {
                Some(error.to_string())
            }
            _ => None,
        };
        let succeeded = result.is_ok();
        let before = self.assignment.status.clone();
        let decision = self.update_status(operation, result, runtime, now);
        let mut commands = Vec::new();
        commands.extend(failure.map(|text| Command::LogFailure(operation, text)));
        let removed = match (operation, decision) {
            (_, RetryDecision::Retry) => false,
            (Operation::Resolve, RetryDecision::Proceed) if succeeded => {
                self.controller = ControllerState::Resolved;
                // The controller was created with the latest version of the task.
                self.stale = false;
                false
            }
            (Operation::Resolve, RetryDecision::Proceed) => {
                self.controller = ControllerState::Unsupported;
                !self.assignment.is_assigned
            }
            (Operation::Update, RetryDecision::Proceed) => {
                self.stale = false;
                false
            }
            (Operation::Remove, RetryDecision::Proceed) => true,
            (Operation::Abandon, RetryDecision::Proceed) => {
                self.needs_cleanup = true;
                false
            }
            (Operation::End, RetryDecision::Proceed) => {
                self.needs_cleanup = false;
                false
            }
            (
                Operation::Advance(_)
                | Operation::Pull
                | Operation::Prepare
                | Operation::Start
                | Operation::Wait
                | Operation::Pause(_)
                | Operation::AwaitOutsideStart
                | Operation::Restart
                | Operation::GiveUp
                | Operation::Shutdown,
                RetryDecision::Proceed,
            ) => false,
        };
        if removed {
            self.phase = TaskPhase::Finished;
            commands.push(Command::Finish { clean: succeeded });
        } else if self.assignment.is_assigned && self.assignment.status != before {
            self.phase = TaskPhase::Publishing(decision);
            commands.push(Command::Publish(self.assignment.status.clone().with_restart_summary()));
        } else {
            commands.extend(self.continue_with(decision));
        }
        commands
    }

    /// Applies a result to the status. A container that was kept for a restart needs a cleanup if the task ends instead.
    fn update_status(
        &mut self,
        operation: Operation,
        result: Result<(), ExecutorError>,
        runtime: RuntimeStatus,
        now: Timestamp,
    ) -> RetryDecision {
        let Assignment { task, status, .. } = &mut self.assignment;
        let is_container_kept =
            status.is_restarting() || (runtime.exit_cause.is_some() && !has_ended(status.state()));

        let ends_pause = result.is_ok()
            && matches!(operation, Operation::Pause(_) | Operation::AwaitOutsideStart);

        let decision = restarts::apply_result(task, status, operation, result, runtime, now);

        self.needs_cleanup |=
            is_container_kept && has_ended(status.state()) && operation != Operation::Shutdown;
        if ends_pause {
            self.has_paused = true;
        } else if operation == Operation::Start {
            self.has_paused = false;
        }
        decision
    }

    fn continue_with(&mut self, decision: RetryDecision) -> Vec<Command> {
        match decision {
            RetryDecision::Proceed => self.proceed(),
            RetryDecision::Retry => {
                self.phase = TaskPhase::Waiting;
                vec![Command::Retry]
            }
        }
    }

    fn proceed(&mut self) -> Vec<Command> {
        match self.next() {
            Some(operation) => {
                self.phase = TaskPhase::Running(operation);
                vec![Command::Run(operation)]
            }
            None => {
                self.phase = TaskPhase::Idle;
                Vec::new()
            }
        }
    }

    fn next(&self) -> Option<Operation> {
        let Assignment { task, status, is_assigned: wanted } = &self.assignment;
        match self.controller {
            ControllerState::Unresolved => Some(Operation::Resolve),
            // The executor has refused the task, but may still hold something that belongs to it.
            ControllerState::Unsupported => (!wanted).then_some(Operation::Resolve),
            ControllerState::Resolved if !wanted => Some(Operation::Remove),
            ControllerState::Resolved if self.needs_cleanup => Some(Operation::End),
            ControllerState::Resolved if task.is_released() && status.is_stalled() => {
                Some(Operation::Abandon)
            }
            ControllerState::Resolved if self.stale => Some(Operation::Update),
            ControllerState::Resolved if restarts::is_in_progress(task, status) => {
                restarts::next_operation(task, status.restarts()?, self.has_paused)
            }
            ControllerState::Resolved => next_operation(status, task.desired_state()),
        }
    }
}
