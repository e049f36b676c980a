//! The certificate authority: who gets a certificate, what it contains and when it is renewed, and the actors
//! that sign the requests of nodes and rotate the root. `node-transport` makes keys and signatures, behind a
//! trait. The rules are in `docs/internals/design/ca.md`.

pub mod logic;
mod root_change;
mod rotator;
#[cfg(test)]
mod tests;
pub mod traits;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors_runtime::environment::Environment;
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, WorkQueue, node_keys,
    },
    store::{Changes, Transaction, View},
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use protocol::{
    id::{Id, NodeId},
    objects::{Cluster, Node},
    wire::NodeRole,
};
use tokio::time::Instant;

use self::{
    logic::{
        Subject, is_due,
        issuance::{Issuance, write},
        issuer::{CurrentIssuer, issuer_id},
        node_expiry, node_window,
    },
    traits::{Error, SharedSigner, SigningRequest},
};
pub use self::{root_change::RootChange, rotator::RootRotator, traits::Signer};

/// The reads of a pass that a signature counts as. It takes a tenth of a millisecond, and other actors run after
/// about thirty.
const READS_PER_SIGNATURE: usize = 60;

/// The most requests that wait for external authorities at once.
const EXTERNAL_CALLS_MAX: usize = 16;

/// The time between two attempts while the signer is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The control loop that signs certificate requests. It runs on the leader.
pub struct Server {
    signer: SharedSigner,
    environment: Environment,
    /// When to try again while the signer cannot sign anything, and why it cannot.
    outage: Option<(Instant, String)>,
    /// The nodes whose requests are with an external authority.
    running: BTreeSet<NodeId>,
    /// Those of these calls that the actor has yet to start.
    calls: Vec<ExternalCall<Self>>,
    /// The nodes that wait until fewer calls are running.
    waiting: BTreeSet<NodeId>,
    /// The results for the next transaction.
    results: BTreeMap<NodeId, (Issuance, Result<Bytes, Error>)>,
}

impl Server {
    /// Creates the loop; for `ControlLoop::start`.
    pub fn new(signer: SharedSigner, environment: &Environment) -> Self {
        Self {
            signer,
            environment: environment.clone(),
            outage: None,
            running: BTreeSet::new(),
            calls: Vec::new(),
            waiting: BTreeSet::new(),
            results: BTreeMap::new(),
        }
    }

    /// Signs the request of a node, or prepares the call that does.
    fn sign(&mut self, cluster: &Cluster, node: &Node) {
        // Not the role in the request: the role manager may have changed the node since.
        let role = NodeRole::try_from(node.role).unwrap_or_default();
        let subject = Subject { node_id: node.id.clone(), role, cluster_id: cluster.id.clone() };
        let expiry = cluster.spec.ca_config.as_ref().and_then(|ca| ca.node_cert_expiry.as_ref());
        let (expiry, now) = (node_expiry(expiry), self.environment.clock.now());
        let CurrentIssuer { root, urls, chain } =
            CurrentIssuer::of(cluster, &*self.signer, node_window(&now, expiry).not_after_seconds);
        let issuance = Issuance {
            node: node.id.clone(),
            request: node.certificate.clone(),
            role,
            issuer_id: issuer_id(&cluster.root_ca).clone(),
            chain,
        };
        let csr = &node.certificate.csr;
        let request = SigningRequest { root: &root, csr, subject: &subject, expiry, now };
        match &self.outage {
            Some((_, reason)) => {
                if node.certificate.status.as_ref().is_none_or(|status| status.err != *reason) {
                    let outcome = Err(Error::Unavailable(reason.clone()));
                    self.results.insert(node.id.clone(), (issuance, outcome));
                }
            }
            None if urls.is_empty() => self.record(issuance, self.signer.sign(&request)),
            None => self.call(issuance, self.signer.sign_externally(&request, &urls)),
        }
    }

    fn call(&mut self, issuance: Issuance, signing: BoxFuture<'static, Result<Bytes, Error>>) {
        self.running.insert(issuance.node.clone());
        let finish = move |outcome| -> FinishCall<Self> {
            Box::new(move |server, queue| {
                server.running.remove(&issuance.node);
                queue.enqueue([issuance.node.clone()]);
                queue.enqueue(std::mem::take(&mut server.waiting));
                server.record(issuance, outcome);
            })
        };
        self.calls.push(signing.map(finish).boxed_local());
    }

    fn record(&mut self, issuance: Issuance, outcome: Result<Bytes, Error>) {
        let node_id = &issuance.node;
        match &outcome {
            Ok(_) => {}
            Err(Error::Rejected(reason)) => {
                tracing::warn!(%node_id, reason, "certificate signing request rejected");
            }
            Err(Error::Unavailable(reason)) => {
                if self.outage.is_none() {
                    tracing::warn!(%node_id, reason, "certificate signer unavailable, retrying");
                    self.outage = Some((Instant::now() + RETRY_INTERVAL, reason.clone()));
                }
            }
        }
        self.results.insert(node_id.clone(), (issuance, outcome));
    }
}

impl Reconciler for Server {
    type Key = NodeId;

    const NAME: &'static str = "ca";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<NodeId>) {
        queue.enqueue(changes.nodes.keys().cloned());
        // The cluster may have the root key or another external authority now.
        if !changes.clusters.is_empty() && self.outage.is_some() {
            self.on_timer(view, queue);
        }
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<NodeId> {
        node_keys(view, after, count, |id| [id.clone()])
    }

    fn plan(&mut self, view: &View, id: NodeId, reads_left: &mut usize) -> ReconcilePlan<NodeId> {
        let is_begun = self.running.contains(&id) || self.results.contains_key(&id);
        let mut node = view.node(&id).filter(|node| is_due(node) && !is_begun);
        if node.take_if(|_| self.running.len() == EXTERNAL_CALLS_MAX).is_some() {
            self.waiting.insert(id.clone());
        }
        let due = view.default_cluster().zip(node);
        *reads_left = reads_left.saturating_sub(due.map_or(1, |_| READS_PER_SIGNATURE));
        if let Some((cluster, node)) = due {
            self.sign(cluster, node);
        }
        let keys = Vec::from_iter(self.results.contains_key(&id).then_some(id));
        ReconcilePlan { keys, remaining: None }
    }

    fn reconcile(
        &mut self,
        nodes: BTreeSet<NodeId>,
        context: ReconcileContext<'_, NodeId>,
    ) -> ReconcileFn<NodeId> {
        let results = Vec::from_iter(nodes.iter().filter_map(|id| self.results.remove(id)));
        // A result that is outdated is not written, and its node still needs one.
        context.queue.enqueue(nodes);
        Box::new(move |tx: &mut Transaction| {
            results.into_iter().try_for_each(|(issuance, outcome)| write(tx, issuance, outcome))?;
            Ok(BTreeSet::new())
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.outage.as_ref().map(|(retry_at, _)| *retry_at)
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<NodeId>) {
        self.outage = None;
        queue.enqueue_all();
    }

    fn start_calls(&mut self, _: &View) -> Vec<ExternalCall<Self>> {
        std::mem::take(&mut self.calls)
    }
}
