//! A store with a simulated raft group of one member and no disk, for tests of other subsystems.

use std::{collections::VecDeque, time::Duration};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use actors_runtime::{
    environment::{Environment, testing},
    supervised,
    supervision::{Address, Recipient, Tree},
};
use protocol::{
    objects::Node,
    release::Release,
    wire::{self, NodeDescription, NodeRole},
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    CommittedEntry, CommittedState, MemoryStore, ProposalRejected, Propose, RaftEvent, RaftEvents,
    Store, Transaction, View,
};

/// The only term.
const TERM: u64 = 1;

/// Starts a store that holds `view`, is the leader and commits immediately.
pub fn start(tree: &Tree, view: View) -> Store {
    start_slow(tree, view, Duration::ZERO)
}

/// Starts a store that is the leader and whose commits take `commits_after`.
pub fn start_slow(tree: &Tree, view: View, commits_after: Duration) -> Store {
    start_in(testing::environment(), tree, view, commits_after)
}

/// As [`start_slow`], with the clock and the random numbers of `environment`.
pub fn start_in(
    environment: Environment,
    tree: &Tree,
    view: View,
    commits_after: Duration,
) -> Store {
    let published = CommittedState::default();
    // Readers see the view before the actors have run for the first time.
    published.publish(&view);
    let memory = tree.child("store", MemoryStore::factory(published.clone(), environment));
    tree.child_with_address("raft", {
        let memory = memory.clone();
        move |incarnation, own: &Address<SingleMemberRaft>| SingleMemberRaft {
            epoch: incarnation.0,
            memory: memory.clone(),
            proposals: own.recipient(),
            view: view.clone(),
            next_index: view.index() + 1,
            commits_after,
            pending: VecDeque::new(),
            is_sending: false,
        }
    });
    Store::new(memory, published)
}

/// Waits until a new store accepts transactions.
pub async fn wait_for_leader(store: &Store) {
    while store.transact(|_| Ok::<_, ()>(())).await.is_err() {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Stores a manager that runs a release of `swarmd`, such as `0.6.0`.
pub fn add_manager(tx: &mut Transaction, id: &str, release: &str) {
    let manager = wire::Node {
        id: id.to_owned(),
        role: NodeRole::Manager.into(),
        description: Some(NodeDescription::of_swarmd(Release::of(release))),
        ..Default::default()
    };
    tx.create(Node::from(manager)).expect("the ID is new");
}

/// Replaces raft and commits every proposal.
struct SingleMemberRaft {
    epoch: u64,
    memory: Address<MemoryStore>,
    proposals: Recipient<Propose>,
    view: View,
    next_index: u64,
    commits_after: Duration,
    pending: VecDeque<(Instant, Vec<RaftEvent>)>,
    is_sending: bool,
}

impl SingleMemberRaft {
    fn tell(&mut self, ctx: &mut Context<Self>, after: Duration, events: Vec<RaftEvent>) {
        self.pending.push_back((Instant::now() + after, events));
        self.proceed(ctx);
    }

    /// Sends one message at a time, as raft does.
    fn proceed(&mut self, ctx: &mut Context<Self>) {
        if self.is_sending {
            return;
        }
        let Some((due, events)) = self.pending.pop_front() else { return };
        self.is_sending = true;
        let (memory, epoch) = (self.memory.clone(), self.epoch);
        let delivery = async move {
            // `sleep_until` takes a whole tick of the clock, even if the time has passed.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            memory.send(RaftEvents { epoch, events }).await.ok();
        };
        ctx.spawn(delivery.into_actor(self).map(|(), raft, ctx| {
            raft.is_sending = false;
            raft.proceed(ctx);
        }));
    }
}

impl Actor for SingleMemberRaft {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let (view, proposals) = (self.view.clone(), self.proposals.clone());
        let recovered = RaftEvent::Recovered { view, proposals };
        let lead = RaftEvent::BecomeLeader { term: TERM, next_index: self.next_index };
        self.tell(ctx, Duration::ZERO, vec![recovered, lead]);
    }
}

supervised!(SingleMemberRaft, mailbox = 16);

impl Handler<Propose> for SingleMemberRaft {
    type Result = Result<(), ProposalRejected>;

    fn handle(&mut self, propose: Propose, ctx: &mut Context<Self>) -> Self::Result {
        assert_eq!((propose.term, propose.first_index), (TERM, self.next_index));
        let entries = propose.entries.into_iter().zip(self.next_index..);
        let committed: Vec<_> = entries
            .map(|(entry, index)| CommittedEntry { index, term: TERM, data: entry.for_store() })
            .collect();
        self.next_index += committed.len() as u64;
        self.tell(ctx, self.commits_after, vec![RaftEvent::Apply(committed)]);
        Ok(())
    }
}
