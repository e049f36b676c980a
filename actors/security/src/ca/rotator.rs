//! The control loop that moves the nodes to a new root.

use std::{collections::BTreeSet, time::Duration};

use actors_runtime::environment::Environment;
use actors_state::{
    reconciler::{KeyPage, ReconcileContext, ReconcileFn, Reconciler, WorkQueue},
    store::{Changes, Transaction, View},
};
use bytes::Bytes;
use protocol::id::Id;
use tokio::time::Instant;

use super::{
    logic::{issuer::issuer_id, rotation::RotationStep},
    traits::SharedSigner,
};

/// The time between two steps. It limits how many nodes renew at once.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// Runs root rotations on the leader.
pub struct RootRotator {
    signer: SharedSigner,
    environment: Environment,
    next_step: Instant,
    /// Identifies the rotation that was in progress at the last step.
    logged: Option<Bytes>,
}

impl RootRotator {
    /// Creates the loop; for `ControlLoop::start`.
    pub fn new(signer: SharedSigner, environment: &Environment) -> Self {
        let (environment, next_step) = (environment.clone(), Instant::now() + STEP_INTERVAL);
        Self { signer, environment, next_step, logged: None }
    }

    fn log_change(&mut self, view: &View) {
        let Some(root) = view.default_cluster().map(|cluster| &cluster.root_ca) else { return };
        let rotation = root.root_rotation.as_ref().map(|_| issuer_id(root).clone());
        match rotation {
            _ if rotation == self.logged => {}
            Some(_) => tracing::info!("root rotation in progress"),
            None => tracing::info!(root = root.ca_cert_hash, "root rotation ended"),
        }
        self.logged = rotation;
    }
}

impl Reconciler for RootRotator {
    type Key = ();

    const NAME: &'static str = "root-rotator";

    const FOLLOWS_STORE: bool = false;

    fn on_changes(&mut self, _: &View, _: &Changes, _: &mut WorkQueue<()>) {}

    fn scan(&mut self, _: &View, _: Option<&Id>, _: usize) -> KeyPage<()> {
        KeyPage { keys: BTreeSet::new(), last: None }
    }

    fn is_needed(&self, view: &View, (): &()) -> bool {
        !RotationStep::of(view, &*self.signer, &self.environment.clock.now()).is_empty()
    }

    fn reconcile(&mut self, _: BTreeSet<()>, context: ReconcileContext<'_, ()>) -> ReconcileFn<()> {
        let ReconcileContext { now, mut random, .. } = context;
        let (signer, mut keys) =
            (self.signer.clone(), self.environment.entropy.key_generator(&mut random));
        Box::new(move |tx: &mut Transaction| {
            RotationStep::of(tx, &*signer, &now).write(tx, &mut keys)?;
            Ok(BTreeSet::new())
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        Some(self.next_step)
    }

    fn on_timer(&mut self, view: &View, queue: &mut WorkQueue<()>) {
        self.next_step = Instant::now() + STEP_INTERVAL;
        self.log_change(view);
        queue.enqueue([()]);
    }
}
