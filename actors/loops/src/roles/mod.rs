//! The role manager: promotes and demotes nodes as their specs request. A manager leaves the raft group
//! before it becomes a worker. Members whose node was deleted leave the group as well.

mod admission;
mod logic;
mod raft;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use actors_runtime::{
    supervised,
    supervision::{Address, Recipient, fail},
};
use actors_state::{
    raft::{MemberRemoval, MembershipError},
    reconciler::RETRY_DELAY,
    store::{Error, Store, StoreEvent, TransactError},
};
use protocol::{id::NodeId, wire::NodeRole};

pub use self::{
    admission::{Admission, AdmissionError, Candidate},
    logic::{former_member, may_join},
    raft::RaftClient,
};
use self::{logic::RoleChanges, raft::RemovalError};

/// The interval at which the members are read without a store event. Each time, failed removals are retried,
/// and members that joined while their node was being demoted are found.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The interval of the resync, which only guards against bugs in the role manager.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);

/// The maximum number of nodes whose role one transaction changes. Large nodes can reduce it.
const NODES_PER_TRANSACTION_MAX: usize = 20;

/// The role manager. It runs on the leader.
pub struct RoleManager {
    store: Store,
    raft: RaftClient,
    changes: Recipient<StoreEvent>,
    /// Nodes whose role may differ from the desired one.
    due: BTreeSet<NodeId>,
    /// Nodes that become workers once they have left the raft group.
    waiting: BTreeSet<NodeId>,
    /// Another pass over the members and the store is needed.
    needs_pass: bool,
    /// A pass is in progress.
    is_passing: bool,
    /// Members are being removed.
    removing: bool,
    /// Why the last attempt to remove a member failed, by raft ID.
    reasons: BTreeMap<u64, RemovalError>,
}

impl RoleManager {
    /// Creates the role manager of a leader, for `Tree::child_with_address`.
    pub fn new(store: Store, raft: RaftClient, own: &Address<Self>) -> Self {
        Self {
            store,
            raft,
            changes: own.recipient(),
            due: BTreeSet::new(),
            waiting: BTreeSet::new(),
            needs_pass: false,
            is_passing: false,
            removing: false,
            reasons: BTreeMap::new(),
        }
    }

    /// Starts a pass over the members and the store if one is needed and none is in progress.
    fn reconcile(&mut self, ctx: &mut Context<Self>) {
        if self.is_passing || !mem::take(&mut self.needs_pass) {
            return;
        }
        self.is_passing = true;
        let rest = self.due.iter().nth(NODES_PER_TRANSACTION_MAX).cloned();
        let rest = rest.map(|first| self.due.split_off(&first)).unwrap_or_default();
        let due = mem::replace(&mut self.due, rest);
        let (store, raft, asked) = (self.store.clone(), self.raft.clone(), due.clone());
        let looked = async move {
            // The members are read before the store, so that the store contains the node of every member,
            // unless the node was deleted.
            let members = raft.members().await;
            let decide = move |tx: &mut _| logic::apply(tx, due, members.as_ref());
            store.transact(decide).await
        };
        ctx.spawn(looked.into_actor(self).map(|found, roles, ctx| {
            roles.is_passing = false;
            roles.finish_transaction(ctx, asked, found);
        }));
    }

    fn finish_transaction(
        &mut self,
        ctx: &mut Context<Self>,
        asked: BTreeSet<NodeId>,
        found: Result<RoleChanges, TransactError<Error>>,
    ) {
        let pause = match found {
            Ok(found) => {
                self.apply_changes(ctx, found);
                Duration::ZERO
            }
            // The transaction reads and writes one state of the store, so only a bug can cause an error.
            Err(TransactError::Aborted(error)) => fail(&error),
            Err(error @ (TransactError::NotWritten(_) | TransactError::OutcomeUnknown)) => {
                tracing::debug!(%error, "transaction not committed, retrying");
                self.due.extend(asked);
                RETRY_DELAY
            }
            Err(error @ TransactError::TooLarge { .. }) => {
                tracing::error!(
                    nodes = ?asked,
                    %error,
                    "role change exceeds transaction size limit, skipped"
                );
                Duration::ZERO
            }
        };
        self.needs_pass |= !self.due.is_empty();
        if pause.is_zero() {
            return self.reconcile(ctx);
        }
        ctx.run_later(pause, |roles, ctx| roles.reconcile_again(ctx));
    }

    fn apply_changes(&mut self, ctx: &mut Context<Self>, found: RoleChanges) {
        let RoleChanges { changed, waiting, leaving, rest } = found;
        for (node_id, role) in changed {
            tracing::info!(%node_id, ?role, "node role changed");
            // The node may have joined the raft group after the members were read. It soon stops its manager,
            // and if it is a voter, this can cost the quorum.
            self.needs_pass |= role == NodeRole::Worker;
        }
        self.due.extend(rest);
        self.waiting.extend(waiting);
        self.reasons.retain(|raft_id, _| leaving.contains(raft_id));
        if leaving.is_empty() || mem::replace(&mut self.removing, true) {
            return;
        }
        let raft = self.raft.clone();
        let asked = async move {
            let mut answers = Vec::new();
            for raft_id in leaving {
                answers.push((raft_id, raft.remove(raft_id).await));
            }
            answers
        };
        ctx.spawn(asked.into_actor(self).map(|answers, roles, ctx| {
            roles.removing = false;
            let answers = answers.into_iter();
            // `fold` records every answer, so that the reason of each failure is logged. `any` would stop
            // early.
            if answers.fold(false, |gone, (raft_id, answer)| {
                roles.record_removal(raft_id, answer) || gone
            }) {
                roles.reconcile_again(ctx);
            }
        }));
    }

    /// Records and logs the result of a removal. Returns whether the member was removed.
    fn record_removal(
        &mut self,
        raft_id: u64,
        answer: Result<MemberRemoval, RemovalError>,
    ) -> bool {
        let reason = match answer {
            Ok(MemberRemoval::Removed) => {
                tracing::info!(raft_id, "member removed from raft group");
                return true;
            }
            Ok(MemberRemoval::LeadershipTransferred { to }) => {
                tracing::info!(to, "leadership transferred before removal from raft group");
                return false;
            }
            // The member was removed after the last pass, for example by a call that timed out.
            Err(RemovalError::Refused(MembershipError::UnknownMember)) => return false,
            Err(reason) => reason,
        };
        if self.reasons.insert(raft_id, reason) != Some(reason) {
            tracing::warn!(raft_id, error = %reason, "member removal failed, retrying");
        }
        false
    }

    /// Starts a pass that includes the nodes that wait for their removal from the raft group.
    fn reconcile_again(&mut self, ctx: &mut Context<Self>) {
        self.due.append(&mut self.waiting);
        self.needs_pass = true;
        self.reconcile(ctx);
    }
}

impl Actor for RoleManager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("roles", self.changes.clone());
        ctx.run_interval(POLL_INTERVAL, Self::reconcile_again);
        ctx.run_interval(RESYNC_INTERVAL, |roles, ctx| {
            roles.due.extend(logic::all_mismatched(&roles.store.view()));
            roles.reconcile_again(ctx);
        });
    }
}

// The store sends one event at a time.
supervised!(RoleManager, mailbox = 4);

impl Handler<StoreEvent> for RoleManager {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        let due = match &change {
            StoreEvent::Committed { changes, .. } => logic::affected_nodes(changes),
            StoreEvent::Resync { view } => {
                self.needs_pass = true;
                logic::all_mismatched(view)
            }
        };
        self.needs_pass |= !due.is_empty();
        self.due.extend(due);
        self.reconcile(ctx);
    }
}
