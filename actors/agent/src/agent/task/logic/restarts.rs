//! Continues a task whose container has ended (`docs/internals/design/lasting-containers.md`).
//!
//! The status has the whole state of a restart, so that the next daemon can go on with it.

use prost_types::Timestamp;
use protocol::{
    only_try::staying_time,
    reason::{Sentence, StatusReason, describe_exit},
    restarts::time_between,
    swarm::{ContainerExit, ContainerRestarts, container_exit::Cause, container_restarts::Phase},
    wire::{self, TaskState, task_status},
};

use super::{
    operations::{self, Operation, RetryDecision, RuntimeStatus, has_ended},
    restart_policy,
};
use crate::agent::traits::ExecutorError;

/// Whether the next operation of a task belongs to a restart. An order to stop comes first (LAST-1).
pub(super) fn is_in_progress(task: &wire::Task, status: &wire::TaskStatus) -> bool {
    let should_run =
        task.desired_state() < TaskState::Shutdown || injected_bug!(StoppedTaskRestarted);
    should_run && status.is_restarting()
}

/// Returns the next operation of a restart, or `None` while it waits for a manager (LAST-4).
pub(super) fn next_operation(
    task: &wire::Task,
    restarts: &ContainerRestarts,
    has_paused: bool,
) -> Option<Operation> {
    if restarts.phase() == Phase::Started {
        return Some(Operation::Start);
    }
    let Some(permit) = &task.restart_permit else { return Some(Operation::GiveUp) };
    if !has_paused && restarts.is_stopped_outside() {
        return Some(Operation::AwaitOutsideStart);
    }
    if !has_paused {
        return Some(Operation::Pause(restart_policy::delay(task, restarts)));
    }

    let is_confirmed = permit.confirmed_request >= restarts.confirmation_request
        || injected_bug!(RestartUnconfirmed);
    is_confirmed.then_some(Operation::Restart)
}

/// Applies a result as for any task, and then turns an end into a restart if that is allowed.
pub(super) fn apply_result(
    task: &wire::Task,
    status: &mut wire::TaskStatus,
    operation: Operation,
    result: Result<(), ExecutorError>,
    runtime: RuntimeStatus,
    now: Timestamp,
) -> RetryDecision {
    if task.restart_permit.is_none() && status.restarts().is_none() {
        return operations::apply_result(status, operation, result, runtime, now);
    }

    let mut restart =
        Restart { task, record: record_of(status), state_before: status.state(), now };
    let has_succeeded = matches!(result, Ok(()) | Err(ExecutorError::AlreadyStarted));
    let exit_cause =
        runtime.exit_cause.filter(|_| matches!(operation, Operation::Start | Operation::Wait));

    let result = result.map_err(|error| restart.without_wait_for_data(error));
    let decision = operations::apply_result(status, operation, result, runtime, now);

    if let Some(cause) = exit_cause
        && has_ended(status.state())
    {
        restart.record_exit(status, cause);
    } else if has_succeeded && !has_ended(restart.state_before) {
        restart.record_success(status, operation);
    }

    if restart.record != ContainerRestarts::default() {
        container_of(status).restarts = Some(Box::new(restart.record));
    }
    decision
}

/// The record of a task's restarts while the result of one operation is applied.
struct Restart<'t> {
    task: &'t wire::Task,
    record: ContainerRestarts,
    state_before: TaskState,
    now: Timestamp,
}

impl Restart<'_> {
    /// Makes a faulty copy of a volume end the task, because only a new task can follow the data to another node.
    fn without_wait_for_data(&self, error: ExecutorError) -> ExecutorError {
        if let ExecutorError::Temporary(reason) = &error
            && Sentence::from(reason.as_str()).is(StatusReason::DataAwaited)
            && self.record.is_in_progress()
        {
            return ExecutorError::Failed(format!("the container cannot start again: {reason}"));
        }
        error
    }

    /// Takes back the end that a status shows, if the container may start again.
    fn record_exit(&mut self, status: &mut wire::TaskStatus, cause: Cause) {
        let ready_since = self.record.ready_since.filter(|_| !self.record.is_in_progress());
        let exit = ContainerExit {
            cause: cause.into(),
            at: Some(self.now),
            code: container_of(status).exit_code,
            stop_reason: container_of(status).stop_reason,
            error: status.err.clone(),
            ready_for: ready_since
                .and_then(|since| time_between(&since, &self.now).try_into().ok()),
        };
        if !restart_policy::allows(self.task, &self.record, &exit) {
            return;
        }
        if let Some(spec) = self.task.spec.as_ref().filter(|_| self.task.is_tried_once()) {
            let reason = status.error_reason();
            let container = Some(&*container_of(status));
            let needed = staying_time(spec, self.task.endpoint.as_ref(), container, reason);
            self.record.has_stayed_up |= exit.ready_time() >= needed;
            if cause == Cause::Crash && !self.record.has_stayed_up {
                self.record.has_failed_only_try = true;
                return;
            }
        }

        status.set_state(self.state_before);
        status.set_message("restarting");
        let repeats_code =
            status.error_sentence() == Sentence::from(describe_exit(exit.code, None));
        if repeats_code {
            status.clear_error();
        }

        restart_policy::count(self.task, &mut self.record, exit);
        self.record.set_phase(Phase::Waiting);
        if cause == Cause::Unobserved {
            self.request_confirmation();
        }
    }

    fn record_success(&mut self, status: &mut wire::TaskStatus, operation: Operation) {
        let is_waiting = self.record.phase() == Phase::Waiting;
        let needs_confirmations =
            self.task.restart_permit.as_ref().is_some_and(|permit| permit.needs_confirmations);

        match operation {
            // A daemon that has just started cannot know for how long its machine was away.
            Operation::Resolve if is_waiting => self.request_confirmation(),
            Operation::Pause(_) | Operation::AwaitOutsideStart if needs_confirmations => {
                self.request_confirmation()
            }
            Operation::Restart => {
                self.record.set_phase(Phase::Started);
                status.clear_error();
            }
            Operation::Start => {
                self.record.set_phase(Phase::Ready);
                self.record.ready_since = Some(self.now);
            }
            // A stop by an operator is no failure, so the next task may take the container over.
            Operation::Shutdown if self.record.is_stopped_outside() => {}
            Operation::GiveUp | Operation::Shutdown if is_waiting => self.fail(status),
            Operation::Resolve
            | Operation::Update
            | Operation::Advance(_)
            | Operation::Pull
            | Operation::Prepare
            | Operation::Wait
            | Operation::Pause(_)
            | Operation::AwaitOutsideStart
            | Operation::GiveUp
            | Operation::Shutdown
            | Operation::Abandon
            | Operation::End
            | Operation::Remove => {}
        }
    }

    fn request_confirmation(&mut self) {
        let confirmed =
            self.task.restart_permit.as_ref().map_or(0, |permit| permit.confirmed_request);
        self.record.confirmation_request = self.record.confirmation_request.max(confirmed) + 1;
    }

    /// Makes the last exit the end of the task.
    fn fail(&self, status: &mut wire::TaskStatus) {
        status.set_state(TaskState::Failed);
        status.timestamp = Some(self.now);
        status.set_error(self.record.last_exit.as_ref().map_or("", ContainerExit::describe));
    }
}

/// Returns the record of restarts in a status, or else a first record.
fn record_of(status: &wire::TaskStatus) -> ContainerRestarts {
    if let Some(record) = status.restarts() {
        return record.clone();
    }

    // A task that already runs gets its first permit in an upgrade.
    let ready_since = status.timestamp.filter(|_| status.state() == TaskState::Running);
    ContainerRestarts { ready_since, ..Default::default() }
}

fn container_of(status: &mut wire::TaskStatus) -> &mut wire::ContainerStatus {
    let task_status::RuntimeStatus::Container(container) = status
        .runtime_status
        .get_or_insert_with(|| task_status::RuntimeStatus::Container(Default::default()));
    container
}
