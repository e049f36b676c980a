//! What a daemon remembers of the runs of one container. The engine shows only the last of them.

use std::{cell::Cell, future::ready};

use actors_agent::agent::traits::ExecutorError;
use futures_util::{StreamExt, stream};
use protocol::{swarm::container_exit::Cause, wire};
use time::OffsetDateTime;
use tokio::sync::watch;

use crate::streams::logs::LogLines;

/// What this daemon has seen of the present run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KnownRun {
    /// Any run is from before this daemon.
    Nothing,
    /// It has asked for a start.
    Requested,
    /// It has seen the run that began at this time.
    Seen(Option<OffsetDateTime>),
}

/// What a followed log waits for.
#[derive(Clone, Copy, Debug, Default)]
struct RunCount {
    restarts: u64,
    has_task_ended: bool,
}

pub(super) struct ContainerRuns {
    pub(super) has_permit: Cell<bool>,
    pub(super) present: Cell<KnownRun>,
    /// Why the present run has ended, if another one may follow.
    exit_cause: Cell<Option<Cause>>,
    /// Whether a signal from outside the cluster has ended the present run.
    pub(super) is_ended_from_outside: Cell<bool>,
    count: watch::Sender<RunCount>,
}

impl ContainerRuns {
    pub(super) fn new(task: &wire::Task) -> Self {
        Self {
            has_permit: Cell::new(task.restart_permit.is_some()),
            present: Cell::new(KnownRun::Nothing),
            exit_cause: Cell::default(),
            is_ended_from_outside: Cell::default(),
            count: watch::Sender::default(),
        }
    }

    /// Records that the engine is about to be asked for a start.
    pub(super) fn begin(&self) {
        self.present.set(KnownRun::Requested);
        self.exit_cause.take();
        self.is_ended_from_outside.take();
    }

    /// Records why the present run ends. The first cause stays, because the stop of an unhealthy container looks like
    /// any other.
    pub(super) fn set_exit_cause(&self, cause: Cause) {
        let cause = if self.present.get() == KnownRun::Nothing { Cause::Unobserved } else { cause };
        self.exit_cause.set(self.exit_cause.get().or(Some(cause)));
    }

    pub(super) fn exit_cause(&self) -> Option<Cause> {
        self.exit_cause.get().filter(|_| self.has_permit.get() && !self.has_task_ended())
    }

    pub(super) fn record_restart(&self) {
        self.count.send_modify(|count| count.restarts += 1);
    }

    pub(super) fn has_restarted(&self) -> bool {
        self.count.borrow().restarts > 0
    }

    pub(super) fn record_end_of_task(&self) {
        self.count.send_modify(|count| count.has_task_ended = true);
    }

    pub(super) fn has_task_ended(&self) -> bool {
        self.count.borrow().has_task_ended
    }

    /// Keeps a followed log open after the end of a run. If another run follows, the reader is told to open it again.
    pub(super) fn with_next_run(&self, lines: LogLines) -> LogLines {
        if !self.has_permit.get() {
            return lines;
        }

        let mut counts = self.count.subscribe();
        let restarts = counts.borrow().restarts;
        let next_run = async move {
            let count = counts
                .wait_for(|count| count.restarts > restarts || count.has_task_ended)
                .await
                .ok()?;
            (count.restarts > restarts)
                .then(|| Err(ExecutorError::InProgress("restarted".to_owned())))
        };
        lines.chain(stream::once(next_run).filter_map(ready)).boxed_local()
    }
}
