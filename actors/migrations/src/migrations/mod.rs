//! The control loop that converts the store after an upgrade (`docs/internals/design/migrations.md`).
//!
//! It stores a marker once all members of raft run this release. It then converts the records of projects, and at last their services.

mod logic;
#[cfg(test)]
mod tests;
pub mod traits;

use std::{collections::BTreeSet, time::Duration};

use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, Reconciler,
        TransactionCapacity, WorkQueue, service_keys,
    },
    store::{Changes, View},
};
use protocol::id::{Id, NodeId, ServiceId};
use tokio::time::Instant;

use self::{logic::Phase, traits::RaftMembers};

/// How often the members are read while no node changes. The removal of a member is no change of the store.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// One write of the migration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Marker,
    NextRecord,
    Service(ServiceId),
}

/// Runs the migration. It keeps no progress that the store does not show.
pub struct Migrator {
    raft: Box<dyn RaftMembers>,
    /// The phase at the last event of the store; `None` before the first.
    phase: Option<Phase>,
    /// The answer of raft, until a transaction uses it.
    members: Option<Vec<NodeId>>,
    /// When the members are read again; `None` if that is due, or if no marker is awaited.
    poll_at: Option<Instant>,
    is_polling: bool,
}

impl Migrator {
    /// Returns a loop that has not looked at the store yet.
    pub fn new(raft: impl RaftMembers + 'static) -> Self {
        Self { raft: Box::new(raft), phase: None, members: None, poll_at: None, is_polling: false }
    }

    /// Enqueues all work of a phase.
    fn begin(&mut self, phase: Phase, queue: &mut WorkQueue<Step>) {
        self.phase = Some(phase);
        self.poll_at = None;

        match phase {
            Phase::AwaitingManagers => {}
            Phase::Records => queue.enqueue([Step::NextRecord]),
            Phase::Services => queue.enqueue_all(),
        }
    }

    fn finish_poll(&mut self, members: Option<Vec<NodeId>>, queue: &mut WorkQueue<Step>) {
        self.is_polling = false;
        self.members = members;
        queue.enqueue([Step::Marker]);
    }
}

impl Reconciler for Migrator {
    type Key = Step;

    const NAME: &'static str = "migrations";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<Step>) {
        let phase = Phase::of(view);
        if self.phase != Some(phase) {
            if self.phase == Some(Phase::AwaitingManagers) {
                tracing::info!("all managers upgraded, migrating the store");
            }
            return self.begin(phase, queue);
        }

        match phase {
            // A manager may have reported its new release.
            Phase::AwaitingManagers if !changes.nodes.is_empty() => self.poll_at = None,
            Phase::AwaitingManagers => {}
            Phase::Records => queue.enqueue([Step::NextRecord]),
            Phase::Services => queue.enqueue(changes.services.keys().cloned().map(Step::Service)),
        }
    }

    fn on_resync(&mut self, view: &View, queue: &mut WorkQueue<Step>) {
        self.begin(Phase::of(view), queue);
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<Step> {
        service_keys(view, after, count, |id| [Step::Service(id.clone())])
    }

    fn is_needed(&self, view: &View, step: &Step) -> bool {
        match step {
            Step::Marker => {
                self.members.as_ref().is_some_and(|ids| logic::is_marker_due(view, ids))
            }
            Step::NextRecord => Phase::of(view) == Phase::Records,
            Step::Service(id) => {
                self.phase == Some(Phase::Services) && logic::converted_service(view, id).is_some()
            }
        }
    }

    fn reconcile(
        &mut self,
        steps: BTreeSet<Step>,
        _: ReconcileContext<'_, Step>,
    ) -> ReconcileFn<Step> {
        let members = self.members.take();

        Box::new(move |tx| {
            TransactionCapacity::fill(steps, |step, capacity| match (step, &members) {
                (Step::Marker, Some(members)) => logic::store_marker(tx, members).map(|()| true),
                (Step::Marker, None) => Ok(true),
                (Step::NextRecord, _) => logic::convert_next_record(tx).map(|()| true),
                (Step::Service(id), _) => logic::convert_service(tx, id, capacity),
            })
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.poll_at
    }

    fn on_timer(&mut self, _: &View, _: &mut WorkQueue<Step>) {
        self.poll_at = None;
    }

    /// Reads the members of raft, if that is due.
    fn start_calls(&mut self, _: &View) -> Vec<ExternalCall<Self>> {
        let is_due = self.phase == Some(Phase::AwaitingManagers) && self.poll_at.is_none();
        if !is_due || self.is_polling {
            return Vec::new();
        }

        self.is_polling = true;
        self.poll_at = Some(Instant::now() + POLL_INTERVAL);
        let answer = self.raft.node_ids();

        vec![Box::pin(async move {
            let members = answer.await;

            let finish: FinishCall<Self> =
                Box::new(|migrator, queue| migrator.finish_poll(members, queue));
            finish
        })]
    }
}
