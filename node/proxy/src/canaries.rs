//! Counts the requests and errors by which the leader compares canaries with old tasks.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use protocol::swarm::ServiceLoad;

use crate::logic::selection::TaskGroup;

#[derive(Default)]
struct GroupCounters {
    requests: AtomicU64,
    errors: AtomicU64,
    rejections: AtomicU64,
}

/// The requests since the canaries of one update iteration began.
#[derive(Default)]
pub(crate) struct CanaryCounters {
    iteration: u32,
    canary_attempts: AtomicU64,
    old: GroupCounters,
    canary: GroupCounters,
}

impl CanaryCounters {
    /// Returns the counters for the canaries of the update with the number `iteration`: the
    /// `earlier` counters if they belong to the same update, or else new counters at zero.
    pub(crate) fn for_iteration(iteration: u32, earlier: Option<Arc<Self>>) -> Arc<Self> {
        match earlier {
            Some(counters) if counters.iteration == iteration => counters,
            Some(_) | None => Arc::new(Self { iteration, ..Self::default() }),
        }
    }

    fn of_group(&self, group: TaskGroup) -> &GroupCounters {
        match group {
            TaskGroup::Old => &self.old,
            TaskGroup::Canary => &self.canary,
        }
    }

    /// Counts that a canary was selected, whether or not it will answer. The leader can then tell
    /// canaries that never answer from canaries that got no requests. It needs no such count for
    /// old tasks.
    pub(crate) fn record_attempt(&self, group: TaskGroup) {
        if group == TaskGroup::Canary {
            self.canary_attempts.fetch_add(1, Relaxed);
        }
    }

    /// Counts a request, as a success unless [`Self::record_error`] follows.
    pub(crate) fn record_request(&self, group: TaskGroup) {
        self.of_group(group).requests.fetch_add(1, Relaxed);
    }

    /// Counts the failure of a request that has already been counted.
    pub(crate) fn record_error(&self, group: TaskGroup) {
        self.of_group(group).errors.fetch_add(1, Relaxed);
    }

    /// Counts that a request that has already been counted got a status from 400 to 499.
    pub(crate) fn record_rejection(&self, group: TaskGroup) {
        self.of_group(group).rejections.fetch_add(1, Relaxed);
    }

    /// Counts a request that got no response. Other requests are counted when their response
    /// begins, so this one needs both counts.
    pub(crate) fn record_failed_request(&self, group: TaskGroup) {
        self.record_request(group);
        self.record_error(group);
    }

    /// Returns the counts. Errors are read before requests, so that the result has no error without
    /// its request while other threads go on counting.
    pub(crate) fn read(&self) -> ServiceLoad {
        ServiceLoad {
            canary_iteration: self.iteration,
            old_errors: self.old.errors.load(Relaxed),
            canary_errors: self.canary.errors.load(Relaxed),
            old_rejections: self.old.rejections.load(Relaxed),
            canary_rejections: self.canary.rejections.load(Relaxed),
            old_requests: self.old.requests.load(Relaxed),
            canary_requests: self.canary.requests.load(Relaxed),
            canary_attempts: self.canary_attempts.load(Relaxed),
            ..Default::default()
        }
    }
}
