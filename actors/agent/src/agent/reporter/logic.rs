//! Selects the statuses that are sent to a manager next, and decides what follows each response.

use std::{collections::BTreeMap, ops::Bound};

use prost::Message;
use protocol::{id::TaskId, wire::TaskStatus};

use crate::agent::traits::ManagerError;

/// The largest number of statuses in one call.
pub(super) const BATCH_STATUSES_MAX: usize = 1000;

/// A call gets no further status once its statuses have this many encoded bytes. Managers accept
/// 4 MiB, but heartbeats share the connection and must not wait long.
pub(super) const BATCH_BYTES: usize = 256 * 1024;

/// What follows the response to a call.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum ReportDecision {
    /// The manager has accepted the statuses: send the next ones.
    Continue,
    /// Any of the statuses can be the reason for the error, for example if its task belongs to
    /// another node: send them again, beginning with one.
    Repeat,
    /// The manager refuses this status, for the given reason: continue without it. The next session
    /// reports it again if the task still exists.
    Drop(String),
    /// End the session.
    EndSession(ManagerError),
}

/// Decides what follows the response to a call with this many statuses.
pub(super) fn decide(statuses: usize, answer: Result<(), ManagerError>) -> ReportDecision {
    match answer {
        Ok(()) => ReportDecision::Continue,
        Err(_) if statuses > 1 => ReportDecision::Repeat,
        Err(ManagerError::Refused(reason)) => ReportDecision::Drop(reason),
        Err(error) => ReportDecision::EndSession(error),
    }
}

/// The newest status of every task, until a manager has accepted it.
#[derive(Debug)]
pub(super) struct StatusQueue {
    waiting: BTreeMap<TaskId, TaskStatus>,
    /// The statuses of the call in transit.
    sending: Vec<(TaskId, TaskStatus)>,
    /// The last task whose turn has passed. The next call starts after it, so that no task can
    /// starve the others.
    last: TaskId,
    /// The number of statuses that the next call may contain.
    batch_size: usize,
}

impl StatusQueue {
    /// Creates an empty queue.
    pub(super) fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            sending: Vec::new(),
            last: TaskId::default(),
            batch_size: BATCH_STATUSES_MAX,
        }
    }

    /// Adds a status, unless one with a higher state is already queued.
    pub(super) fn push(&mut self, task: TaskId, status: TaskStatus) {
        let outdated = self.waiting.get(&task).is_some_and(|waiting| waiting.state > status.state);
        if !outdated {
            self.waiting.insert(task, status);
        }
    }

    /// Returns the statuses of the next call. Empty while a call is in transit or if the queue is
    /// empty.
    pub(super) fn next_batch(&mut self) -> &[(TaskId, TaskStatus)] {
        if !self.sending.is_empty() {
            return &[];
        }
        let mut bytes = 0;
        while self.sending.len() < self.batch_size
            && bytes < BATCH_BYTES
            && let Some((task, status)) = self.take_next()
        {
            bytes += status.encoded_len();
            self.sending.push((task, status));
        }
        &self.sending
    }

    /// Takes the waiting status whose turn is next.
    fn take_next(&mut self) -> Option<(TaskId, TaskStatus)> {
        let last = self.sending.last().map_or(&self.last, |(task, _)| task);
        let rest = (Bound::Excluded(last), Bound::Unbounded);
        let after = self.waiting.range::<TaskId, _>(rest).next();
        let (task, _) = after.or_else(|| self.waiting.first_key_value())?;
        let task = task.clone();
        self.waiting.remove_entry(&task)
    }

    /// The statuses of the call in transit.
    pub(super) fn in_transit(&self) -> &[(TaskId, TaskStatus)] {
        &self.sending
    }

    /// The statuses in transit were accepted, or are not sent again in this session.
    pub(super) fn acknowledge(&mut self) {
        if let Some((task, _)) = self.sending.pop() {
            self.last = task;
        }
        self.sending.clear();
        self.batch_size = (2 * self.batch_size).min(BATCH_STATUSES_MAX);
    }

    /// The statuses in transit may be lost. Each is sent again, unless a newer one is queued.
    ///
    /// One status can make a manager refuse a whole call. The next call therefore has only one, and
    /// the number doubles with each accepted call. A status that was lost alone waits until the
    /// others have been sent.
    pub(super) fn requeue(&mut self) {
        match self.sending.as_slice() {
            [] => return,
            [(task, _)] => self.last = task.clone(),
            [_, ..] => {}
        }
        self.batch_size = 1;
        for (task, status) in self.sending.drain(..) {
            self.waiting.entry(task).or_insert(status);
        }
    }
}
