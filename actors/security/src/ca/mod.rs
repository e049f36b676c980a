//! The certificate authority: who gets a certificate, what it contains and when it is renewed, and the actor
//! that signs the requests of nodes. `node-transport` makes keys and signatures, behind a port. The rules are
//! in `docs/internals/compatibility/security.md`.

pub mod logic;
pub mod port;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation, Recipient},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, Reconciler, WorkQueue, node_keys, process_queue, schedule_resync,
    },
    store::{Store, StoreEvent, Transaction, View},
};
use protocol::{
    id::{Id, NodeId},
    objects::Node,
    wire::NodeRole,
};

pub use self::port::Signer;
use self::{
    logic::{
        Subject, is_due,
        issuance::{IssuanceResult, write},
        node_expiry,
    },
    port::{Error, SharedSigner, SigningRequest},
};

/// The most certificates that are signed before other actors run. Each takes a tenth of a millisecond.
const SIGNATURES_PER_PASS_MAX: usize = 32;

/// The time between two attempts while the signer is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The actor that signs certificate requests. It runs on the leader.
pub struct Server {
    store: Store,
    environment: Environment,
    signer: SharedSigner,
    changes: Recipient<StoreEvent>,
    queue: WorkQueue<NodeId>,
    /// The signer cannot sign anything at the moment.
    is_signer_unavailable: bool,
}

impl Server {
    /// Creates the actor, for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        signer: SharedSigner,
        _: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        let (changes, queue) = (own.recipient(), WorkQueue::default());
        Self { store, environment, signer, changes, queue, is_signer_unavailable: false }
    }

    /// Signs the request of a node. `None` if nothing can be signed at the moment.
    fn sign_request(&mut self, view: &View, node: &Node) -> Option<IssuanceResult> {
        let Some(cluster) = view.default_cluster() else {
            self.is_signer_unavailable = true;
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
            now: self.environment.clock.now(),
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
                self.is_signer_unavailable = true;
                return None;
            }
        };
        let (node, request) = (node.id.clone(), node.certificate.clone());
        Some(IssuanceResult { node, request, role, outcome })
    }
}

impl Actor for Server {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("ca", self.changes.clone());
        schedule_resync(ctx);
        ctx.run_interval(RETRY_INTERVAL, |server, ctx| {
            if std::mem::take(&mut server.is_signer_unavailable) {
                server.queue.enqueue_all();
                process_queue(server, ctx);
            }
        });
    }
}

// The store sends one change at a time.
supervised!(Server, mailbox = 4);

impl Handler<StoreEvent> for Server {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        match &change {
            StoreEvent::Committed { changes, .. } => {
                self.queue.enqueue(changes.nodes.keys().cloned());
                // The cluster may contain the root key now.
                if !changes.clusters.is_empty() && std::mem::take(&mut self.is_signer_unavailable) {
                    self.queue.enqueue_all();
                }
            }
            StoreEvent::Resync { .. } => self.queue.enqueue_all(),
        }
        process_queue(self, ctx);
    }
}

impl Reconciler for Server {
    type Key = NodeId;

    fn queue(&mut self) -> &mut WorkQueue<NodeId> {
        &mut self.queue
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn next(
        &mut self,
        view: &View,
        after: Option<&Id>,
        count: usize,
        _: &mut Context<Self>,
    ) -> KeyPage<NodeId> {
        node_keys(view, after, count, |id| [id.clone()])
    }

    fn is_needed(&self, view: &View, node: &NodeId) -> bool {
        !self.is_signer_unavailable && view.node(node).is_some_and(|node| is_due(node))
    }

    fn reconcile(&mut self, mut nodes: BTreeSet<NodeId>) -> ReconcileFn<NodeId> {
        let view = self.store.view();
        let mut answers = Vec::new();
        while answers.len() < SIGNATURES_PER_PASS_MAX
            && let Some(id) = nodes.pop_first()
        {
            let node = view.node(&id).filter(|node| is_due(node));
            answers.extend(node.and_then(|node| self.sign_request(&view, node)));
            if self.is_signer_unavailable {
                nodes.clear();
            }
        }
        Box::new(move |tx: &mut Transaction| {
            answers.into_iter().try_for_each(|answer| write(tx, answer))?;
            Ok(nodes)
        })
    }
}
