//! Selects the next operation of a task, and derives the task's status from the result
//! (`docs/internals/design/agent.md#task-states`). Runs nothing.

use std::time::Duration;

use prost_types::Timestamp;
use protocol::{
    reason::{Sentence, StatusReason},
    swarm::container_exit::Cause,
    wire::{self, TaskState},
};

use crate::agent::traits::ExecutorError;

/// The operations of a controller, and the steps that need no controller.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Operation {
    /// Requests the controller from the executor.
    Resolve,
    /// Passes the changed task to the controller.
    Update,
    /// Only sets the state: ACCEPTED, PREPARING or STARTING.
    Advance(TaskState),
    /// Gets the image of a task that may do nothing else yet.
    Pull,
    /// Prepares the task.
    Prepare,
    /// Starts the task.
    Start,
    /// Waits for the end of the task.
    Wait,
    /// Waits for the delay before a restart.
    Pause(Duration),
    /// Takes the place of that delay if an operator has stopped the container.
    AwaitOutsideStart,
    /// Starts the container again.
    Restart,
    /// Stops and fails a task that is between two starts, and has lost its permit.
    GiveUp,
    /// Stops the task.
    Shutdown,
    /// Only sets the state: rejects a stalled task, so that another node tries it.
    Abandon,
    /// Stops processes that may remain of a task that has already ended.
    End,
    /// Removes everything that belongs to the task.
    Remove,
}

/// Returns the next operation of a task with a controller, or `None` if it has nothing to do until
/// its next change.
pub(crate) fn operation(observed: TaskState, desired: TaskState) -> Option<Operation> {
    if desired >= TaskState::Shutdown {
        return (observed < TaskState::Complete).then_some(Operation::Shutdown);
    }
    if observed > desired {
        return None;
    }
    match observed {
        // These three run even if no further state is desired, because a started step is always
        // finished.
        TaskState::Preparing => Some(Operation::Prepare),
        TaskState::Starting => Some(Operation::Start),
        TaskState::Running => Some(Operation::Wait),
        TaskState::New | TaskState::Pending | TaskState::Assigned if observed < desired => {
            Some(Operation::Advance(TaskState::Accepted))
        }
        TaskState::Accepted if observed < desired => Some(Operation::Advance(TaskState::Preparing)),
        TaskState::Ready if observed < desired => Some(Operation::Advance(TaskState::Starting)),
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Ready
        | TaskState::Complete
        | TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Remove
        | TaskState::Orphaned => None,
    }
}

/// The same for a status. A task whose desired state is PREPARING only pulls its image, once.
pub(crate) fn next_operation(status: &wire::TaskStatus, desired: TaskState) -> Option<Operation> {
    match operation(status.state(), desired) {
        Some(Operation::Prepare) if desired == TaskState::Preparing => {
            (status.message_reason() != StatusReason::Pulled).then_some(Operation::Pull)
        }
        operation => operation,
    }
}

/// What the controller reports beside the result, read when the operation has ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RuntimeStatus {
    /// The process ID and the exit code.
    pub(crate) container: Option<wire::ContainerStatus>,
    /// The ports on the host.
    pub(crate) ports: Option<wire::PortStatus>,
    /// What keeps a started task from serving.
    pub(crate) obstacle: Option<String>,
    /// Whether the operation has made no progress for too long.
    pub(crate) is_stalled: bool,
    /// Why the container has ended, if it could run again.
    pub(crate) exit_cause: Option<Cause>,
}

/// What follows an operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RetryDecision {
    /// The next operation can follow immediately.
    Proceed,
    /// The same operation is retried after a delay.
    Retry,
}

/// Applies the result of an operation to `status`.
pub(crate) fn apply_result(
    status: &mut wire::TaskStatus,
    operation: Operation,
    result: Result<(), ExecutorError>,
    runtime: RuntimeStatus,
    now: Timestamp,
) -> RetryDecision {
    if operation == Operation::End {
        return if result.is_ok() { RetryDecision::Proceed } else { RetryDecision::Retry };
    }
    if operation == Operation::Abandon {
        abandon(status, now);
        return RetryDecision::Proceed;
    }

    let before = status.clone();
    let mut exit_code = 0;
    let decision = match result {
        Ok(()) | Err(ExecutorError::AlreadyPrepared | ExecutorError::AlreadyStarted) => {
            if let Some(state) = next_state(operation, before.state()) {
                status.set_state(state);
                if operation == Operation::Pull {
                    status.set_message(Sentence::of(StatusReason::Pulled));
                } else {
                    status.set_message(message(state));
                }
                let obstacle = runtime.obstacle.as_deref().filter(|_| state == TaskState::Running);
                status.set_error(obstacle.unwrap_or_default());
            }
            RetryDecision::Proceed
        }
        // The state is the same, so the same operation follows.
        Err(ExecutorError::InProgress(progress)) => {
            status.set_message(progress);
            status.clear_error();
            RetryDecision::Proceed
        }
        Err(ExecutorError::TimedOut(_)) => RetryDecision::Retry,
        Err(error @ ExecutorError::Temporary(_)) => {
            if !has_ended(status.state()) {
                status.set_error(error.to_string());
            }
            RetryDecision::Retry
        }
        Err(error @ (ExecutorError::Exit { .. } | ExecutorError::Failed(_))) => {
            if let ExecutorError::Exit { code, .. } = error {
                exit_code = code;
            }
            fail(status, operation, &error.to_string());
            RetryDecision::Proceed
        }
    };
    if operation != Operation::Update {
        status.set_stalled(runtime.is_stalled);
    }
    add_runtime_status(status, runtime, exit_code);

    // The timestamp changes only with the status, so that a repeated status does not count as a
    // change. Retries keep it, so that it shows for how long a task has been waiting.
    let is_still_waiting = status.state == before.state && status.state() < TaskState::Running;
    if *status != before && !is_still_waiting {
        status.timestamp = Some(now);
    }
    decision
}

/// Rejects a stalled task. Its error keeps the cause of the stall.
fn abandon(status: &mut wire::TaskStatus, now: Timestamp) {
    if status.err.is_empty() {
        status.set_error(status.message_sentence());
    }
    status.set_message(Sentence::of(StatusReason::Abandoned));
    status.set_state(TaskState::Rejected);
    status.timestamp = Some(now);
}

/// The state after success, or `None` if the operation does not change the state.
fn next_state(operation: Operation, before: TaskState) -> Option<TaskState> {
    match operation {
        Operation::Resolve => (before < TaskState::Accepted).then_some(TaskState::Accepted),
        Operation::Advance(state) => Some(state),
        Operation::Pull => Some(TaskState::Preparing),
        Operation::Prepare => Some(TaskState::Ready),
        Operation::Start => Some(TaskState::Running),
        Operation::Wait => Some(TaskState::Complete),
        Operation::Shutdown => Some(TaskState::Shutdown),
        Operation::Abandon => Some(TaskState::Rejected),
        Operation::Update
        | Operation::Pause(_)
        | Operation::AwaitOutsideStart
        | Operation::Restart
        | Operation::GiveUp
        | Operation::Remove
        | Operation::End => None,
    }
}

/// Whether a task in this state has ended. Its status then no longer changes.
pub(crate) fn has_ended(state: TaskState) -> bool {
    state > TaskState::Running
}

/// The message of the status in a state that was reached.
fn message(state: TaskState) -> &'static str {
    match state {
        TaskState::Accepted => "accepted",
        TaskState::Preparing => "preparing",
        TaskState::Ready => "prepared",
        TaskState::Starting => "starting",
        TaskState::Running => "started",
        TaskState::Complete => "finished",
        TaskState::Shutdown => "shutdown",
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Failed
        | TaskState::Rejected
        | TaskState::Remove
        | TaskState::Orphaned => unreachable!("no operation leads to {}", state.as_str_name()),
    }
}

/// Ends the task with an error: REJECTED if its state is below STARTING, FAILED otherwise. A task
/// that has already ended keeps its status.
fn fail(status: &mut wire::TaskStatus, operation: Operation, error: &str) {
    let state = status.state();
    let no_step = matches!(operation, Operation::Update | Operation::Remove);
    if no_step || has_ended(state) {
        return;
    }
    if operation == Operation::Resolve {
        status.set_message("resolving controller failed");
    }
    status.set_error(error);
    let started = state >= TaskState::Starting;
    status.set_state(if started { TaskState::Failed } else { TaskState::Rejected });
}

/// Adds the controller's information, from STARTING on. A rejected task has no container.
fn add_runtime_status(status: &mut wire::TaskStatus, mut runtime: RuntimeStatus, exit_code: i32) {
    if status.state() < TaskState::Starting {
        return;
    }
    if status.state() == TaskState::Rejected {
        runtime = RuntimeStatus {
            container: runtime.container.map(|_| wire::ContainerStatus::default()),
            ..RuntimeStatus::default()
        };
    }
    if let Some(mut container) = runtime.container {
        if exit_code != 0 {
            container.exit_code = exit_code;
        }
        // The agent keeps this record, and the controller does not know it.
        container.restarts = status.restarts().cloned().map(Box::new);
        status.runtime_status = Some(wire::task_status::RuntimeStatus::Container(container));
    }
    if runtime.ports.is_some() {
        status.port_status = runtime.ports;
    }
}
