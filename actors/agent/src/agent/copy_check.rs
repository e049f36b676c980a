//! Lets a task wait while this node lacks the expected copy of one of its local volumes (DATA-5).

use std::{cell::Cell, rc::Rc};

use futures_util::future::LocalBoxFuture;
use protocol::{
    reason::{StatusReason, describe},
    swarm::{CopyCheck, CopyFault, MarkCopyRequest},
    wire,
};

use super::traits::{ExecutorError, NodeStorage, StorageError};

/// How many attempts, one a second, a task loses if it only prefers its data. The leader usually ends the wait earlier:
/// it records a warning, or sends the task to a newer copy.
const PREFERRED_REFUSALS_MAX: u32 = 15;

type GuardedOperation = LocalBoxFuture<'static, Result<(), ExecutorError>>;

/// Returns a task with the checks for a restart of its container. The leader does not send a running task again when its
/// new volumes exist, so the assignment may still allow their creation.
pub(super) fn for_restart(task: &wire::Task) -> wire::Task {
    let mut task = task.clone();

    for expected in task.copy_checks.iter_mut().filter_map(|check| check.expected.as_mut()) {
        expected.end_creation();
    }
    task
}

/// Checks the copies of one task.
#[derive(Clone)]
pub(super) struct CopyChecker {
    /// Only the nodes of tests have no storage.
    storage: Option<Rc<dyn NodeStorage>>,
    refusals: Rc<Cell<u32>>,
}

impl CopyChecker {
    pub(super) fn new(storage: Option<Rc<dyn NodeStorage>>) -> Self {
        Self { storage, refusals: Rc::default() }
    }

    /// Runs an operation that may create or mount volumes, if these pass their checks. A refusal is a temporary error,
    /// so it costs the task no restart.
    pub(super) fn guard<F: FnOnce() -> GuardedOperation + 'static>(
        &self,
        task: &wire::Task,
        operation: F,
    ) -> impl FnOnce() -> GuardedOperation + use<F> {
        let checker = self.clone();
        let checks = task.copy_checks.clone();

        move || {
            if checks.is_empty() || injected_bug!(CopyUnchecked) {
                return operation();
            }
            Box::pin(async move {
                checker.check_all(checks).await?;
                operation().await
            })
        }
    }

    /// Fails with the first reason for the task to wait.
    async fn check_all(&self, checks: Vec<CopyCheck>) -> Result<(), ExecutorError> {
        let Some(storage) = self.storage.as_deref() else { return Ok(()) };

        for check in checks {
            let may_wait = check.is_required || self.refusals.get() < PREFERRED_REFUSALS_MAX;
            if let Err(StorageError(reason)) = check_copy(storage, check).await
                && may_wait
            {
                self.refusals.set(self.refusals.get().saturating_add(1));
                return Err(ExecutorError::Temporary(reason));
            }
        }
        Ok(())
    }
}

/// Fails unless the node has the expected copy. The target of a move gets its mark here, before its first write,
/// because the leader may be lost before it has marked any node.
async fn check_copy(storage: &dyn NodeStorage, check: CopyCheck) -> Result<(), StorageError> {
    let CopyCheck { volume, executor, expected, .. } = check;
    let expected = expected.unwrap_or_default();
    let report = storage.report_copy(volume.clone(), executor.clone()).await?;

    let fault = expected.fault_of(&report);
    if fault != CopyFault::None {
        let cause = format!("volume {volume} is {}", fault.adjective());
        return Err(StorageError(describe(StatusReason::DataAwaited, cause)));
    }

    if let Some(mark) = expected.due_mark(&report) {
        let request =
            MarkCopyRequest { volume, executor, identity: Some(mark.clone()), accepted_path: None };
        // The data is right, so the task starts in any case. The leader repeats the request.
        if let Err(error) = storage.mark_copy(request).await {
            tracing::warn!(%error, "local volume not marked");
        }
    }
    Ok(())
}
