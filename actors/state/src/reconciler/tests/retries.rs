//! What both kinds of control loops do after a transaction that was not written, or whose outcome
//! is unknown.

use std::{cell::RefCell, collections::VecDeque, rc::Rc};

use actix::{Actor, AsyncContext, Context, Handler, WrapFuture};
use actors_runtime::{
    environment::testing::environment,
    supervised,
    supervision::{Address, Tree},
};
use protocol::{objects::Secret, wire};
use tokio::time::Instant;

use super::{
    super::{
        pipeline::{Pipeline, PipelinedLoop, back_off, transact, wait_for_barrier},
        *,
    },
    run,
};
use crate::store::{
    CommittedEntry, CommittedState, MemoryStore, ProposalRejected, Propose, RaftEvent, RaftEvents,
};

/// What raft does with a proposal.
#[derive(Clone, Copy, Debug)]
enum ProposalFate {
    Committed,
    Rejected,
    /// The leadership ends. A second later, the proposal is committed and the next term begins.
    CommittedLater,
}

/// A raft group that treats proposals as it is told.
struct ScriptedRaft {
    memory: Address<MemoryStore>,
    fates: VecDeque<ProposalFate>,
    proposed: Rc<RefCell<Vec<Instant>>>,
}

impl Actor for ScriptedRaft {
    type Context = Context<Self>;
}

supervised!(ScriptedRaft, mailbox = 16);

impl Handler<Propose> for ScriptedRaft {
    type Result = Result<(), ProposalRejected>;

    fn handle(&mut self, propose: Propose, ctx: &mut Context<Self>) -> Self::Result {
        self.proposed.borrow_mut().push(Instant::now());
        let (term, next_index) = (propose.term, propose.first_index + propose.entries.len() as u64);
        let entries = (propose.first_index..).zip(propose.entries);
        let entries =
            entries.map(|(index, entry)| CommittedEntry { index, term, data: entry.for_store() });
        let apply = RaftEvent::Apply(entries.collect());
        let lead = RaftEvent::BecomeLeader { term: term + 1, next_index };
        let steps = match self.fates.pop_front().unwrap_or(ProposalFate::Committed) {
            ProposalFate::Committed => vec![vec![apply]],
            ProposalFate::Rejected => return Err(ProposalRejected::Busy),
            ProposalFate::CommittedLater => {
                vec![vec![RaftEvent::BecomeFollower], vec![apply, lead]]
            }
        };
        let memory = self.memory.clone();
        let delivery = async move {
            for events in steps {
                memory.send(RaftEvents { epoch: 1, events }).await.expect("it runs");
                sleep(Duration::from_secs(1)).await;
            }
        };
        ctx.spawn(delivery.into_actor(self));
        Ok(())
    }
}

/// The number of secrets that the loops create, one per transaction.
const SECRETS: usize = 2;

/// Creates the secret with this number. It is an error if that exists.
fn create(tx: &mut Transaction, number: usize) -> Result<(), store::Error> {
    let annotations = Some(wire::Annotations { name: format!("s{number}"), ..Default::default() });
    let spec = Some(wire::SecretSpec { annotations, ..Default::default() });
    tx.create(Secret::from(wire::Secret { id: format!("s{number}"), spec, ..Default::default() }))
}

/// Creates the next secret according to the committed view.
struct QueuedWriter {
    /// The number of each secret that it has tried to create.
    tried: Rc<RefCell<Vec<usize>>>,
}

impl Reconciler for QueuedWriter {
    type Key = ();

    const NAME: &'static str = "loop";

    fn on_changes(&mut self, _: &View, _: &Changes, _: &mut WorkQueue<()>) {}

    fn scan(&mut self, _: &View, _: Option<&Id>, _: usize) -> KeyPage<()> {
        KeyPage { keys: [()].into(), last: None }
    }

    fn is_needed(&self, view: &View, (): &()) -> bool {
        view.secrets().count() < SECRETS
    }

    fn reconcile(
        &mut self,
        keys: BTreeSet<()>,
        context: ReconcileContext<'_, ()>,
    ) -> ReconcileFn<()> {
        let number = context.view.secrets().count();
        self.tried.borrow_mut().push(number);
        Box::new(move |tx| create(tx, number).map(|()| keys))
    }
}

/// Creates the next secret according to a count of its own.
struct PipelinedWriter {
    store: Store,
    pipeline: Pipeline,
    created: usize,
}

supervised!(PipelinedWriter, mailbox = 4);

impl Actor for PipelinedWriter {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        wait_for_barrier(self, ctx);
    }
}

impl PipelinedLoop for PipelinedWriter {
    fn pipeline(&mut self) -> &mut Pipeline {
        &mut self.pipeline
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn reload(&mut self) {
        let view = self.store.view();
        self.created = view.secrets().count();
        self.pipeline.reloaded_at(view.index());
    }

    fn can_decide(&self) -> bool {
        self.pipeline.writes == 0 && self.created < SECRETS
    }

    fn run_pass(&mut self, ctx: &mut Context<Self>) {
        let number = self.created;
        transact(
            self,
            ctx,
            move |tx| create(tx, number),
            |writer, ctx, result| match result {
                Ok(()) => writer.created += 1,
                Err(error) => back_off(writer, ctx, &error),
            },
        );
    }
}

fn start_queued(tree: &Tree, store: Store, tried: Rc<RefCell<Vec<usize>>>) {
    ControlLoop::start(tree, &store, &environment(), move |_| QueuedWriter {
        tried: tried.clone(),
    });
}

type StartFn = fn(&Tree, Store);

const LOOPS: [(&str, StartFn); 2] = [
    ("work queue", |tree, store| start_queued(tree, store, Rc::default())),
    ("pipeline", |tree, store| {
        tree.child("loop", move |_| PipelinedWriter {
            store: store.clone(),
            pipeline: Pipeline::default(),
            created: 0,
        });
    }),
];

/// Runs a loop until all secrets exist. Returns the tenths of seconds between its proposals.
fn pauses(start: impl FnOnce(&Tree, Store), fates: &[ProposalFate]) -> Vec<u128> {
    let proposed = Rc::<RefCell<Vec<Instant>>>::default();
    run(async |tree| {
        let published = CommittedState::default();
        let memory = tree.child("store", MemoryStore::factory(published.clone(), environment()));
        let parts = (memory.clone(), VecDeque::from(fates.to_vec()), proposed.clone());
        let raft = tree.child("raft", move |_| {
            let (memory, fates, proposed) = parts.clone();
            ScriptedRaft { memory, fates, proposed }
        });
        let recovered = RaftEvent::Recovered { view: View::default(), proposals: raft.recipient() };
        let events = vec![recovered, RaftEvent::BecomeLeader { term: 1, next_index: 1 }];
        memory.send(RaftEvents { epoch: 1, events }).await.expect("it runs");
        let store = Store::new(memory, published);
        start(tree, store.clone());
        sleep(Duration::from_secs(60)).await;
        assert_eq!(store.view().secrets().count(), SECRETS);
    });
    proposed.take().windows(2).map(|pair| (pair[1] - pair[0]).as_millis() / 100).collect()
}

#[test]
fn the_pause_after_a_rejected_transaction_grows_until_one_is_committed() {
    let mut fates = vec![ProposalFate::Rejected; 6];
    fates.extend([ProposalFate::Committed, ProposalFate::Rejected]);
    for (name, start) in LOOPS {
        assert_eq!(pauses(start, &fates), [2, 4, 8, 16, 30, 30, 0, 2], "{name}");
    }
}

#[test]
fn after_an_unknown_outcome_the_next_decision_knows_what_was_committed() {
    for (name, start) in LOOPS {
        let pauses = pauses(start, &[ProposalFate::CommittedLater]);
        assert!(matches!(pauses[..], [pause] if pause >= 10), "{name}: {pauses:?}");
    }
}

#[test]
fn after_an_unknown_outcome_the_work_queue_decides_nothing_before_the_barrier() {
    let tried = Rc::<RefCell<Vec<usize>>>::default();
    pauses(|tree, store| start_queued(tree, store, tried.clone()), &[ProposalFate::CommittedLater]);
    assert_eq!(tried.take(), [0, 1]);
}
