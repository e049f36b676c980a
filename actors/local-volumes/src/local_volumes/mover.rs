//! The control loop that owns the stored moves: it runs new ones, stops those that were cancelled, records failures,
//! and deletes old moves.
//!
//! It runs only a move whose lease is in this leader's memory, and aborts all others. The store of a new leader may
//! come from a backup, after which the move has committed. Copying again would then replace newer data on the target.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actors_runtime::environment::Environment;
use actors_sessions::exec::{ExecBrokerHandle, HoldLease};
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, WorkQueue, state_keys,
    },
    store::{Changes, Store, View, state_key},
};
use futures_util::future::{AbortHandle, abortable};
use protocol::{
    id::Id,
    swarm::{VolumeMove, volume_move::Phase},
};
use tokio::time::Instant;

use super::{VolumeCalls, logic::moves};

/// How long an ended move is kept, for operators whose client was lost.
const RETENTION_TIME: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a move is kept that has ended before it stopped any task, so that `volume ls` soon omits a mere refusal.
const REFUSAL_RETENTION_TIME: Duration = Duration::from_secs(15 * 60);

/// The recorded reason for a move without a lease.
const INTERRUPTED: &str = "the leader has changed or restarted during the move";

/// Carries out the stored moves. Its keys are their IDs.
pub struct VolumeMover {
    store: Store,
    broker: ExecBrokerHandle,
    environment: Environment,
    moves: BTreeMap<String, MoveWork>,
    /// The runs that the actor has yet to start.
    new_runs: Vec<ExternalCall<Self>>,
}

/// What the loop does about a stored move.
enum MoveWork {
    /// The move goes through its phases.
    Run(AbortHandle),
    /// The move has failed for this reason, which is not stored yet.
    RecordFailure(String),
    /// The move has ended.
    KeepUntil(Instant),
    Delete,
}

impl VolumeMover {
    /// Returns an idle loop that reaches the nodes and the leases through `broker`.
    pub fn new(store: Store, broker: ExecBrokerHandle, environment: Environment) -> Self {
        Self { store, broker, environment, moves: BTreeMap::new(), new_runs: Vec::new() }
    }

    /// Decides about an open move that the loop sees for the first time.
    fn take_over(&mut self, view: &View, stored: VolumeMove) -> MoveWork {
        match self.broker.share_lease(&stored.id) {
            Some(lease) => MoveWork::Run(self.prepare_run(view, stored, lease)),
            None => MoveWork::RecordFailure(INTERRUPTED.to_owned()),
        }
    }

    /// Queues the run of a move, and returns the handle that stops the run with its calls to the nodes.
    fn prepare_run(&mut self, view: &View, stored: VolumeMove, lease: HoldLease) -> AbortHandle {
        let id = stored.id.clone();
        let calls = VolumeCalls {
            store: self.store.clone(),
            broker: self.broker.clone(),
            now: self.environment.clock.now(),
            random: self.environment.entropy.fork(&id, view.index()).into(),
        };
        let (run, handle) = abortable(async move { calls.run_move(&stored, &lease).await });

        self.new_runs.push(Box::pin(async move {
            let outcome = run.await;
            let finish: FinishCall<Self> = Box::new(move |mover, queue| {
                if let Ok(Err(error)) = outcome {
                    mover.moves.insert(id.clone(), MoveWork::RecordFailure(error.to_string()));
                    queue.enqueue([id]);
                }
            });
            finish
        }));
        handle
    }

    /// Ends the run and the lease of a move that is no longer open.
    fn wind_up(&self, ended: &VolumeMove, work: Option<MoveWork>) -> MoveWork {
        match work {
            Some(later @ (MoveWork::KeepUntil(_) | MoveWork::Delete)) => return later,
            Some(MoveWork::Run(run)) => {
                run.abort();
                log_outcome(ended);
            }
            Some(MoveWork::RecordFailure(_)) => log_outcome(ended),
            // A move that was cancelled before its run began still has its lease.
            None => self.broker.end_lease(&ended.id),
        }

        let retention =
            if ended.steps.is_empty() { REFUSAL_RETENTION_TIME } else { RETENTION_TIME };
        MoveWork::KeepUntil(Instant::now() + retention)
    }
}

fn log_outcome(ended: &VolumeMove) {
    let VolumeMove { name: volume, from_node_id: from, to_node_id: to, failure, .. } = ended;
    match ended.phase() {
        Phase::Moved => tracing::info!(volume, from, to, "local volume moved"),
        Phase::Cancelled => tracing::info!(volume, from, to, "move of local volume cancelled"),
        Phase::Failed => {
            tracing::info!(volume, from, to, error = failure, "move of local volume failed")
        }
        Phase::Checking | Phase::Stopping | Phase::Copying => {}
    }
}

impl MoveWork {
    fn expires_at(&self) -> Option<Instant> {
        if let Self::KeepUntil(time) = self { Some(*time) } else { None }
    }
}

impl Reconciler for VolumeMover {
    type Key = String;

    const NAME: &'static str = "volume-mover";

    fn on_changes(&mut self, _: &View, changes: &Changes, queue: &mut WorkQueue<String>) {
        let changed = changes.resources.keys().filter_map(state_key::<VolumeMove>);
        queue.enqueue(changed.map(str::to_owned));
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
        state_keys::<VolumeMove, _>(view, after, count, str::to_owned)
    }

    /// Starts or stops the run of a move, as its stored phase asks. Passes the move on if it needs a write.
    fn plan(&mut self, view: &View, id: String, reads_left: &mut usize) -> ReconcilePlan<String> {
        *reads_left = reads_left.saturating_sub(1);
        let mut plan = ReconcilePlan { keys: Vec::new(), remaining: None };

        let known = self.moves.remove(&id);
        let Some(stored) = view.state::<VolumeMove>(&id) else {
            self.broker.end_lease(&id);
            return plan;
        };
        let work = if stored.is_open() {
            known.unwrap_or_else(|| self.take_over(view, stored))
        } else {
            self.wind_up(&stored, known)
        };

        if matches!(work, MoveWork::RecordFailure(_) | MoveWork::Delete) {
            plan.keys.push(id.clone());
        }
        self.moves.insert(id, work);
        plan
    }

    /// Writes one move at a time, because the holds of its volumes can fill half of a transaction.
    fn reconcile(
        &mut self,
        mut ids: BTreeSet<String>,
        _: ReconcileContext<'_, String>,
    ) -> ReconcileFn<String> {
        let id = ids.pop_first().unwrap_or_default();

        match self.moves.get(&id) {
            Some(MoveWork::RecordFailure(reason)) => {
                let reason = reason.clone();
                Box::new(move |tx| moves::fail(tx, &id, reason).map(|()| ids))
            }
            Some(MoveWork::Delete) => {
                Box::new(move |tx| tx.remove_state::<VolumeMove>(&id).map(|()| ids))
            }
            Some(MoveWork::Run(_) | MoveWork::KeepUntil(_)) | None => Box::new(move |_| Ok(ids)),
        }
    }

    fn wake_at(&self) -> Option<Instant> {
        self.moves.values().filter_map(MoveWork::expires_at).min()
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<String>) {
        for (id, work) in &mut self.moves {
            if work.expires_at().is_some_and(|time| time <= Instant::now()) {
                *work = MoveWork::Delete;
                queue.enqueue([id.clone()]);
            }
        }
    }

    fn start_calls(&mut self, _: &View) -> Vec<ExternalCall<Self>> {
        mem::take(&mut self.new_runs)
    }
}
