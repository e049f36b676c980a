//! How long tasks that prefer the node with their data wait for that node's engine.

use std::{
    collections::BTreeMap,
    mem,
    time::{Duration, Instant},
};

use actors_state::store::View;
use protocol::id::NodeId;

use super::state::SchedulerState;

/// Long enough for a restart or an upgrade of an engine, which must not separate tasks from their data.
pub(crate) const ENGINE_GRACE: Duration = Duration::from_secs(90);

/// The stopped or hung engines that tasks have waited for. A new leader begins each wait again.
#[derive(Debug, Default)]
pub(super) struct EngineWaits {
    deadlines: BTreeMap<NodeId, Instant>,
    /// Whether a wait has begun for which no timer runs yet.
    needs_timer: bool,
}

impl EngineWaits {
    /// Begins the wait for the engine of a node, once per outage. Returns whether that wait still lasts.
    pub(super) fn wait_for(&mut self, node: &NodeId, now: Instant) -> bool {
        self.needs_timer |= !self.deadlines.contains_key(node);
        now < *self.deadlines.entry(node.clone()).or_insert(now + ENGINE_GRACE)
    }

    /// Forgets the outages that are over, so that the next one gets the whole grace.
    pub(super) fn forget_ended(&mut self, view: &View) {
        self.deadlines.retain(|id, _| view.node(id).is_some_and(|node| node.is_engine_down()));
    }
}

impl SchedulerState {
    /// Whether a wait for an engine has begun since the last call. No change of the store marks its end, so
    /// the caller needs a timer.
    pub(crate) fn take_new_engine_wait(&mut self) -> bool {
        mem::take(&mut self.engine_waits.needs_timer)
    }

    /// Schedules the tasks for evaluation that may have waited for an engine.
    pub(crate) fn recheck_engine_waits(&mut self) {
        self.queue.bound.all_due();
    }
}
