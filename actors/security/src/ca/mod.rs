//! The certificate authority: who gets a certificate, what it contains and when it is renewed, and the actor
//! that signs the requests of nodes. `node-transport` makes keys and signatures, behind a trait. The rules are
//! in `docs/internals/compatibility/security.md`.

pub mod logic;
#[cfg(test)]
mod tests;
pub mod traits;

use std::{collections::BTreeSet, time::Duration};

use actors_state::{
    reconciler::{KeyPage, ReconcileContext, ReconcileFn, Reconciler, WorkQueue, node_keys},
    store::{Changes, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::{Id, NodeId},
    objects::Node,
    wire::NodeRole,
};
use tokio::time::Instant;

pub use self::traits::Signer;
use self::{
    logic::{
        Subject, is_due,
        issuance::{IssuanceResult, write},
        node_expiry,
    },
    traits::{Error, SharedSigner, SigningRequest},
};

// Names of earlier releases.
#[doc(hidden)]
pub use self::traits as port;

/// The most certificates that are signed before other actors run. Each takes a tenth of a millisecond.
const SIGNATURES_PER_PASS_MAX: usize = 32;

/// The time between two attempts while the signer is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The control loop that signs certificate requests. It runs on the leader.
pub struct Server {
    signer: SharedSigner,
    /// When to try again, while the signer cannot sign anything.
    retry_at: Option<Instant>,
}

impl Server {
    /// Creates the loop; for `ControlLoop::start`.
    pub fn new(signer: SharedSigner) -> Self {
        Self { signer, retry_at: None }
    }

    /// Signs the request of a node. `None` if nothing can be signed at the moment.
    fn sign_request(&mut self, view: &View, node: &Node, now: Timestamp) -> Option<IssuanceResult> {
        let Some(cluster) = view.default_cluster() else {
            self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
            return None;
        };
        // Not the role in the request: the role manager may have changed the node since.
        let role = NodeRole::try_from(node.role).unwrap_or_default();
        let subject = Subject { node_id: node.id.clone(), role, cluster_id: cluster.id.clone() };
        let expiry = cluster.spec.ca_config.as_ref().and_then(|ca| ca.node_cert_expiry.as_ref());
        let signed = self.signer.sign(&SigningRequest {
            root: &cluster.root_ca,
            csr: &node.certificate.csr,
            subject: &subject,
            expiry: node_expiry(expiry),
            now,
        });
        let outcome = match signed {
            Ok(certificate) => Ok(certificate),
            Err(Error::Rejected(reason)) => {
                tracing::warn!(node_id = %node.id, reason, "certificate signing request rejected");
                Err(reason)
            }
            Err(Error::Unavailable(reason)) => {
                tracing::warn!(
                    node_id = %node.id,
                    reason,
                    "certificate signer unavailable, retrying"
                );
                self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                return None;
            }
        };
        let (node, request) = (node.id.clone(), node.certificate.clone());
        Some(IssuanceResult { node, request, role, outcome })
    }
}

impl Reconciler for Server {
    type Key = NodeId;

    const NAME: &'static str = "ca";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<NodeId>) {
        queue.enqueue(changes.nodes.keys().cloned());
        // The cluster may contain the root key now.
        if !changes.clusters.is_empty() && self.retry_at.is_some() {
            self.on_timer(view, queue);
        }
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<NodeId> {
        node_keys(view, after, count, |id| [id.clone()])
    }

    fn is_needed(&self, view: &View, node: &NodeId) -> bool {
        self.retry_at.is_none() && view.node(node).is_some_and(|node| is_due(node))
    }

    fn reconcile(
        &mut self,
        mut nodes: BTreeSet<NodeId>,
        context: ReconcileContext<'_, NodeId>,
    ) -> ReconcileFn<NodeId> {
        let ReconcileContext { view, now, .. } = context;
        let mut answers = Vec::new();
        while answers.len() < SIGNATURES_PER_PASS_MAX
            && let Some(id) = nodes.pop_first()
        {
            let node = view.node(&id).filter(|node| is_due(node));
            answers.extend(node.and_then(|node| self.sign_request(view, node, now)));
            if self.retry_at.is_some() {
                nodes.clear();
            }
        }
        Box::new(move |tx: &mut Transaction| {
            answers.into_iter().try_for_each(|answer| write(tx, answer))?;
            Ok(nodes)
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.retry_at
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<NodeId>) {
        self.retry_at = None;
        queue.enqueue_all();
    }
}
