//! The store actor: applies committed entries, runs transactions and notifies subscribers.

use std::{cell::RefCell, mem, rc::Rc, sync::Arc};

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, ResponseFuture, WrapFuture,
    fut::wrap_future,
};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Incarnation, Recipient},
};
use bytes::Bytes;
use prost::Message as _;
use protocol::{objects::Interner, wire::InternalRaftRequest};
use tokio::sync::oneshot;

use super::{
    AppliedTransaction, Changes, CommittedState, NotAllowed, NotWritten, ObjectWrite,
    TransactError, Transaction, View,
    apply::apply_in_place,
    handle::{TRANSACTIONS_MAX, transaction_result},
    speculative::{CommittedTransaction, SpeculativeState},
    subscribers::{StoreEvent, Subscribers},
    waiters::TransactionWaiter,
};

/// Room in the mailbox for other messages than transactions: one from raft, and one for each new
/// subscription.
const OTHERS_MAX: usize = 64;

/// How many objects of a replaced store are dropped before the actor handles other messages.
const DROPS_PER_SLICE_MAX: usize = 512;

/// Holds all cluster objects. Only raft tells it which entries are committed.
pub struct MemoryStore {
    environment: Environment,
    published: CommittedState,
    subscribers: Rc<RefCell<Subscribers>>,
    committed: View,
    interner: Interner,
    raft: Option<RaftLink>,
    speculative: Option<SpeculativeState>,
    is_flush_scheduled: bool,
}

/// The incarnation of raft that this store works with.
struct RaftLink {
    epoch: u64,
    proposals: Recipient<Propose>,
}

/// Asks raft to propose a batch of entries. Raft accepts or rejects the batch as a whole.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), ProposalRejected>")]
pub struct Propose {
    /// The term in which this manager is the leader.
    pub term: u64,
    /// The index that the first entry must get: only the store assigns indexes.
    pub first_index: u64,
    /// The payloads of the entries.
    pub entries: Vec<EntryPayload>,
}

/// The encoded payload of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// The changes of one transaction.
    Request(Bytes),
    /// A membership change. The store only assigns its index.
    Members(Bytes),
}

impl EntryPayload {
    /// The encoded size in bytes.
    pub fn size(&self) -> usize {
        let (Self::Request(data) | Self::Members(data)) = self;
        data.len()
    }

    /// The data that the store applies once the entry is committed; empty for a membership change.
    pub fn for_store(self) -> Bytes {
        match self {
            Self::Request(data) => data,
            Self::Members(_) => Bytes::new(),
        }
    }

    /// Takes the payload and leaves an empty one.
    pub(super) fn take(&mut self) -> Self {
        mem::replace(self, Self::Request(Bytes::new()))
    }
}

/// Asks the store to propose a membership change, because only the store assigns indexes. The reply
/// is the index, once the store has applied the entry.
#[derive(Message)]
#[rtype(result = "Result<u64, TransactError<NotAllowed>>")]
pub struct ProposeMembershipChange {
    /// The term in which this manager is the leader.
    pub term: u64,
    /// The encoded change.
    pub change: Bytes,
    /// Whether the speculative state allows the change.
    pub is_allowed: Box<dyn FnOnce(&View) -> bool + Send>,
}

/// Why raft rejects a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalRejected {
    /// This manager is no longer the leader of that term.
    #[error("not the leader of this term")]
    NotLeading,
    /// Too many proposals are in flight.
    #[error("too many proposals in flight")]
    Busy,
}

/// Events from raft, in order. The reply comes when the store has handled all of them.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RaftEvents {
    /// The incarnation of raft that sends them. The store ignores events of earlier incarnations.
    pub epoch: u64,
    /// The events, oldest first.
    pub events: Vec<RaftEvent>,
}

/// One event from raft.
pub enum RaftEvent {
    /// Raft has started and has recovered a snapshot.
    Recovered {
        /// The objects of the snapshot.
        view: View,
        /// Receives the proposals of the store.
        proposals: Recipient<Propose>,
    },
    /// Entries are committed.
    Apply(Vec<CommittedEntry>),
    /// A snapshot from the leader replaces the whole store.
    Restore {
        /// The objects of the snapshot.
        view: View,
    },
    /// This manager is the leader and has applied all entries before `next_index`.
    BecomeLeader {
        /// The term of its leadership.
        term: u64,
        /// The index of the first entry that the store may propose.
        next_index: u64,
    },
    /// This manager is no longer the leader.
    BecomeFollower,
}

/// A committed log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// Its index in the log.
    pub index: u64,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// An encoded request; empty for entries that are not for the store.
    pub data: Bytes,
}

type TransactionFn = Box<dyn FnOnce(&mut Transaction) -> (bool, TransactionWaiter) + Send>;

/// Runs a closure on the speculative state. The closure returns whether to keep its changes, and
/// the waiter for the outcome.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Transact {
    pub(super) run: TransactionFn,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Subscribe {
    pub(super) name: &'static str,
    pub(super) subscriber: Recipient<StoreEvent>,
}

/// Proposes the open batch. The actor handles this message once its mailbox is empty, so that all
/// waiting transactions join the batch.
#[derive(Message)]
#[rtype(result = "()")]
struct FlushProposals;

impl MemoryStore {
    /// Returns the factory that supervision calls for each incarnation of the store.
    pub fn factory(
        published: CommittedState,
        environment: Environment,
    ) -> impl FnMut(Incarnation) -> Self + 'static {
        let subscribers = Rc::new(RefCell::new(Subscribers::default()));
        move |_| {
            subscribers.borrow_mut().reset_in_flight();
            Self {
                environment: environment.clone(),
                published: published.clone(),
                subscribers: subscribers.clone(),
                committed: View::default(),
                interner: Interner::default(),
                raft: None,
                speculative: None,
                is_flush_scheduled: false,
            }
        }
    }

    fn become_leader(&mut self, term: u64, next_index: u64) {
        self.become_follower();
        self.speculative = Some(SpeculativeState::new(term, next_index, &self.committed));
    }

    fn become_follower(&mut self) {
        if let Some(leading) = self.speculative.take() {
            leading.leadership_lost();
        }
    }

    /// Replaces the store with a snapshot.
    fn restore(&mut self, ctx: &mut Context<Self>, view: View) {
        self.become_follower();
        let old = mem::replace(&mut self.committed, view);
        Self::drop_in_background(ctx, old);
        self.published.publish(&self.committed);
        self.published.watch_cache().reset(self.committed.index());
        if !injected_bug!(ResyncLost) {
            self.subscribers.borrow_mut().resync();
        }
    }

    /// Drops a replaced store in slices, so that the actor handles other messages in between.
    fn drop_in_background(ctx: &mut Context<Self>, mut old: View) {
        ctx.spawn(wrap_future(tokio::task::yield_now()).map(move |(), _: &mut Self, ctx| {
            if old.drop_objects(DROPS_PER_SLICE_MAX) {
                Self::drop_in_background(ctx, old);
            }
        }));
    }

    fn apply(&mut self, entries: Vec<CommittedEntry>) {
        // After a restart, raft delivers entries that are already published. Subscribers then get a resync.
        let seen = self.committed.index() < self.published.view().index();
        let mut changes = Arc::<Changes>::default();
        let (mut settled, mut applied) = (Vec::new(), Vec::new());
        let mut behind = Vec::new();
        for entry in entries {
            let (index, data) = (entry.index, entry.data.clone());
            let leading = self.speculative.as_mut();
            let (changed, writes) =
                match leading.and_then(|leading| leading.committed(index, entry.term)) {
                    Some(mut ours) => {
                        let changed = Arc::new(mem::take(&mut ours.changes));
                        behind.push((index, changed.clone()));
                        if let Some(view) = ours.view.take() {
                            self.committed = view;
                            behind.clear();
                        }
                        let writes = mem::take(&mut ours.writes);
                        settled.push(ours);
                        (changed, writes)
                    }
                    None => {
                        self.catch_up(&mut behind);
                        self.apply_one(entry)
                    }
                };
            if !changed.is_empty() {
                match changes.is_empty() {
                    true => changes = changed.clone(),
                    false => Arc::make_mut(&mut changes).then(&changed),
                }
                applied.push(AppliedTransaction::new(index, data, changed, writes));
            }
        }
        self.catch_up(&mut behind);
        self.published.publish(&self.committed);
        self.published.watch_cache().push(applied, self.committed.index());
        match seen {
            true => self.subscribers.borrow_mut().resync(),
            false => self.subscribers.borrow_mut().record(&changes, &self.committed),
        }
        settled.into_iter().for_each(CommittedTransaction::resolve);
    }

    /// Applies transactions of this leader whose batch is only partly committed.
    fn catch_up(&mut self, behind: &mut Vec<(u64, Arc<Changes>)>) {
        for (index, changes) in behind.drain(..) {
            self.committed.apply(index, &changes);
        }
    }

    /// Applies an entry that another leader proposed, or this one in another term.
    fn apply_one(
        &mut self,
        CommittedEntry { index, data, .. }: CommittedEntry,
    ) -> (Arc<Changes>, Vec<ObjectWrite>) {
        // Decodes from a slice: objects decoded from `Bytes` would keep the whole entry in memory.
        let actions = match InternalRaftRequest::decode(&*data) {
            Ok(request) => request.action,
            Err(error) => {
                tracing::error!(index, %error, "raft entry cannot be decoded, skipped");
                Vec::new()
            }
        };
        let (changes, writes, skipped) =
            apply_in_place(&mut self.committed, index, actions, &mut self.interner);
        for skip in skipped {
            tracing::error!(
                index,
                position = skip.position,
                error = %skip.reason,
                "store action cannot be applied, skipped"
            );
        }
        if let Some(leading) = &mut self.speculative {
            leading.applied(&self.committed);
        }
        (Arc::new(changes), writes)
    }

    /// Sends the pending changes to every subscriber that has no event in flight.
    fn notify_subscribers(&mut self, ctx: &mut Context<Self>) {
        let view = self.published.view();
        let notifications = self.subscribers.borrow_mut().next_notifications(&view);
        for notification in notifications {
            let (name, subscription) = (notification.name, notification.subscription);
            let reply = notification.recipient.send(notification.change).into_actor(self);
            ctx.spawn(reply.map(move |reply, store, ctx| {
                store.subscribers.borrow_mut().delivered(name, subscription, reply.is_ok());
                store.notify_subscribers(ctx);
            }));
        }
    }

    /// Proposes a full batch immediately, so that raft writes it while the store processes the rest
    /// of a long mailbox. An open batch is proposed once the mailbox is empty, if it is due.
    fn schedule_flush(&mut self, ctx: &mut Context<Self>) {
        if self.speculative.as_ref().is_some_and(SpeculativeState::has_full_batch) {
            self.propose(ctx);
        } else if !mem::replace(&mut self.is_flush_scheduled, true) {
            ctx.notify(FlushProposals);
        }
    }

    /// Proposes the next batch. The store handles no other message until raft has accepted or rejected it.
    fn propose(&mut self, ctx: &mut Context<Self>) {
        let (Some(leading), Some(raft)) = (&mut self.speculative, &self.raft) else { return };
        let Some(batch) = leading.is_batch_due().then(|| leading.next_batch()).flatten() else {
            return;
        };
        let (term, first_index) = (leading.term, batch.first_index);
        let proposed = raft.proposals.send(Propose { term, first_index, entries: batch.entries });
        ctx.wait(proposed.into_actor(self).map(move |outcome, store, _| {
            // If raft fails, the outcome of the batch is unknown until its next incarnation reports
            // the leader.
            if let Ok(Err(refused)) = outcome {
                store.refused(term, first_index, refused);
            }
        }));
    }

    fn refused(&mut self, term: u64, first_index: u64, refused: ProposalRejected) {
        let reason = match refused {
            ProposalRejected::NotLeading => NotWritten::NotLeader,
            ProposalRejected::Busy => NotWritten::Busy,
        };
        if let Some(leading) = self.speculative.as_mut().filter(|leading| leading.term == term) {
            leading.reject(first_index, reason, &self.committed);
        }
    }
}

impl Actor for MemoryStore {
    type Context = Context<Self>;
}

supervised!(MemoryStore, mailbox = TRANSACTIONS_MAX + OTHERS_MAX);

impl Handler<RaftEvents> for MemoryStore {
    type Result = ();

    fn handle(&mut self, RaftEvents { epoch, events }: RaftEvents, ctx: &mut Context<Self>) {
        for event in events {
            let known = self.raft.as_ref().map(|raft| raft.epoch);
            match event {
                RaftEvent::Recovered { view, proposals }
                    if known.is_none_or(|known| epoch > known) =>
                {
                    self.raft = Some(RaftLink { epoch, proposals });
                    self.restore(ctx, view);
                }
                RaftEvent::Apply(entries) if known == Some(epoch) => self.apply(entries),
                RaftEvent::Restore { view } if known == Some(epoch) => self.restore(ctx, view),
                RaftEvent::BecomeLeader { term, next_index } if known == Some(epoch) => {
                    self.become_leader(term, next_index);
                }
                RaftEvent::BecomeFollower if known == Some(epoch) => self.become_follower(),
                RaftEvent::Recovered { .. }
                | RaftEvent::Apply(_)
                | RaftEvent::Restore { .. }
                | RaftEvent::BecomeLeader { .. }
                | RaftEvent::BecomeFollower => {}
            }
        }
        if self.speculative.as_ref().is_some_and(SpeculativeState::is_batch_due) {
            self.schedule_flush(ctx);
        }
        self.notify_subscribers(ctx);
    }
}

impl Handler<Transact> for MemoryStore {
    type Result = ();

    fn handle(&mut self, Transact { run }: Transact, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.speculative else {
            // Dropping the closure sends `NotLeader` to the caller.
            return;
        };
        let now = self.environment.clock.now();
        let mut transaction = match injected_bug!(DecidedOnCommitted) {
            true => Transaction::begin(&self.committed),
            false => leading.begin(now),
        };
        let (wanted, waiting) = run(&mut transaction);
        leading.finish(transaction, wanted, now, waiting);
        self.schedule_flush(ctx);
    }
}

impl Handler<ProposeMembershipChange> for MemoryStore {
    type Result = ResponseFuture<Result<u64, TransactError<NotAllowed>>>;

    fn handle(&mut self, asked: ProposeMembershipChange, ctx: &mut Context<Self>) -> Self::Result {
        let (answer, answered) = oneshot::channel();
        if let Some(leading) =
            self.speculative.as_mut().filter(|leading| leading.term == asked.term)
        {
            if !(asked.is_allowed)(leading.head()) {
                return Box::pin(async { Err(TransactError::Aborted(NotAllowed)) });
            }
            let now = self.environment.clock.now();
            leading.add_membership_change(asked.change, now, |index| {
                TransactionWaiter::new(move |outcome| {
                    drop(answer.send(transaction_result(Ok(index), outcome)))
                })
            });
            self.schedule_flush(ctx);
        }
        let not_leading = Err(TransactError::NotWritten(NotWritten::NotLeader));
        Box::pin(async move { answered.await.unwrap_or(not_leading) })
    }
}

impl Handler<FlushProposals> for MemoryStore {
    type Result = ();

    fn handle(&mut self, _: FlushProposals, ctx: &mut Context<Self>) {
        self.is_flush_scheduled = false;
        self.propose(ctx);
    }
}

impl Handler<Subscribe> for MemoryStore {
    type Result = ();

    fn handle(&mut self, Subscribe { name, subscriber }: Subscribe, ctx: &mut Context<Self>) {
        self.subscribers.borrow_mut().add(name, subscriber);
        self.notify_subscribers(ctx);
    }
}
