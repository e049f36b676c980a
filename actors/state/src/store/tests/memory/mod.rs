//! The store actor: batches, the speculative state, and the outcomes and events that it sends.

mod failures;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use actix::{Actor, Context, Handler};
use actors_runtime::{
    environment::testing::environment,
    supervised,
    supervision::{ActorRegistry, Address, RestartBudget, Tree, testing::listen},
};
use tokio::{
    task::LocalSet,
    time::{Instant, sleep, timeout},
};

use super::*;
use crate::store::{
    CommittedEntry, CommittedState, MemoryStore, ProposalRejected, Propose, RaftEvent, RaftEvents,
    Store, StoreEvent, TransactError, speculative::BATCH_ENTRIES_MAX, testing,
};

type Outcome = Result<(), TransactError<Error>>;

pub(super) fn run<T>(test: impl AsyncFnOnce(&Tree) -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
        let result = test(&tree).await;
        tree.stop().await;
        result
    })
}

pub(super) fn create(store: &Store, id: &'static str) -> impl Future<Output = Outcome> + use<> {
    store.transact(move |tx| tx.create(service(id, id)))
}

/// A raft actor that accepts or rejects proposals, as the test requires. The test commits them.
struct Raft {
    taken: Rc<RefCell<Vec<Propose>>>,
    refuse: Rc<RefCell<Option<ProposalRejected>>>,
}

impl Actor for Raft {
    type Context = Context<Self>;
}

supervised!(Raft, mailbox = 16);

impl Handler<Propose> for Raft {
    type Result = Result<(), ProposalRejected>;

    fn handle(&mut self, propose: Propose, _: &mut Context<Self>) -> Self::Result {
        match *self.refuse.borrow() {
            Some(refused) => Err(refused),
            None => {
                self.taken.borrow_mut().push(propose);
                Ok(())
            }
        }
    }
}

pub(super) struct Rig {
    pub(super) store: Store,
    memory: Address<MemoryStore>,
    raft: Address<Raft>,
    taken: Rc<RefCell<Vec<Propose>>>,
    refuse: Rc<RefCell<Option<ProposalRejected>>>,
}

impl Rig {
    pub(super) async fn leading(tree: &Tree) -> Self {
        let (published, taken) = (CommittedState::default(), Rc::<RefCell<Vec<_>>>::default());
        let refuse = Rc::new(RefCell::new(None));
        let memory = MemoryStore::factory(published.clone(), environment());
        let memory = tree.child("store", memory);
        let raft = {
            let (taken, refuse) = (taken.clone(), refuse.clone());
            move |_| Raft { taken: taken.clone(), refuse: refuse.clone() }
        };
        let raft = tree.child("raft", raft);
        let store = Store::new(memory.clone(), published);
        let rig = Self { store, memory, raft, taken, refuse };
        rig.recover(1).await;
        rig.tell(1, vec![RaftEvent::BecomeLeader { term: 2, next_index: 1 }]).await;
        rig
    }

    async fn recover(&self, epoch: u64) {
        let proposals = self.raft.recipient();
        self.tell(epoch, vec![RaftEvent::Recovered { view: View::default(), proposals }]).await;
    }

    pub(super) async fn tell(&self, epoch: u64, events: Vec<RaftEvent>) {
        self.memory.send(RaftEvents { epoch, events }).await.expect("handled");
    }

    /// The proposals that raft has accepted since the last call, as committed entries of a term.
    pub(super) fn taken(&self, term: u64) -> Vec<CommittedEntry> {
        let groups = self.taken.take();
        let entries = groups.into_iter().flat_map(|group| (group.first_index..).zip(group.entries));
        entries
            .map(|(index, entry)| CommittedEntry { index, term, data: entry.for_store() })
            .collect()
    }
}

/// Waits until all actors have handled their messages.
pub(super) async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

pub(super) fn spawn<T: 'static>(
    future: impl Future<Output = T> + 'static,
) -> tokio::task::JoinHandle<T> {
    #[expect(clippy::disallowed_methods, reason = "the callers of a store are many")]
    tokio::task::spawn_local(future)
}

#[test]
fn a_write_is_answered_once_it_is_committed_and_visible() {
    run(async |tree| {
        let store = testing::start_slow(tree, View::default(), Duration::from_millis(500));
        let began = Instant::now();
        settle().await;
        create(&store, "a").await.expect("written");
        assert!(began.elapsed() >= Duration::from_millis(500));
        let view = store.view();
        let written = view.service(&"a".into()).expect("visible");
        assert_eq!((written.meta.version, view.index()), (1, 1));
        assert!(written.meta.created_at.is_some());
    });
}

#[test]
fn waiting_transactions_share_a_batch_and_read_each_other() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let first = spawn(create(&rig.store, "a"));
        let second = spawn(rig.store.transact(|tx| {
            assert!(tx.service(&"a".into()).is_some(), "the head has what is in flight");
            tx.create(service("b", "b"))
        }));
        settle().await;
        let groups: Vec<_> = rig
            .taken
            .borrow()
            .iter()
            .map(|group| (group.first_index, group.entries.len()))
            .collect();
        assert_eq!(groups, [(1, 2)]);
        assert_eq!(rig.store.view().services().count(), 0, "readers see what is committed");
        let entries = rig.taken(2);
        rig.tell(1, vec![RaftEvent::Apply(entries)]).await;
        assert_eq!((first.await.unwrap(), second.await.unwrap()), (Ok(()), Ok(())));
        assert_eq!(rig.store.view().services().count(), 2);
        rig.store.view().verify_indices();
    });
}

#[test]
fn full_batches_are_proposed_before_the_rest_of_a_long_mailbox() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let (decided, seen) = (Rc::new(Cell::new(0)), Rc::<RefCell<Vec<_>>>::default());
        let (counted, noted) = (decided.clone(), seen.clone());
        listen(Some(Box::new(move |actor, _| match actor {
            "test/store" => counted.set(counted.get() + 1),
            _ => noted.borrow_mut().push(counted.get()),
        })));
        for number in 0..2 * BATCH_ENTRIES_MAX + 5 {
            let id = format!("s{number}");
            spawn(rig.store.transact(move |tx| tx.create(service(&id, &id))));
        }
        settle().await;
        listen(None);
        let whole = 2 * BATCH_ENTRIES_MAX + 5;
        assert_eq!(*seen.borrow(), [BATCH_ENTRIES_MAX, 2 * BATCH_ENTRIES_MAX]);
        // The rest waits for more transactions while raft is busy.
        for expected in [&[BATCH_ENTRIES_MAX; 2][..], &[5]] {
            let sizes: Vec<_> =
                rig.taken.borrow().iter().map(|group| group.entries.len()).collect();
            assert_eq!(sizes, expected);
            rig.tell(1, vec![RaftEvent::Apply(rig.taken(2))]).await;
            settle().await;
        }
        assert_eq!(rig.store.view().services().count(), whole);
    });
}

#[test]
fn reader_of_an_in_flight_write_waits_for_its_commit() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let write = spawn(create(&rig.store, "a"));
        let refusal = spawn(create(&rig.store, "a"));
        settle().await;
        assert!(!refusal.is_finished(), "it may yet turn out that there is no a");
        let entries = rig.taken(2);
        rig.tell(1, vec![RaftEvent::Apply(entries)]).await;
        assert_eq!(write.await.unwrap(), Ok(()));
        assert_eq!(refusal.await.unwrap(), Err(TransactError::Aborted(Error::Exists)));
        let reading = rig.store.transact(|tx| Ok::<_, Error>(tx.services().count()));
        assert_eq!(reading.await, Ok(1), "nothing is in flight, nothing is proposed");
        assert!(rig.taken.borrow().is_empty());
    });
}

#[test]
fn partly_committed_batch_shows_only_committed_entries() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let writes = ["a", "b", "c"].map(|id| spawn(create(&rig.store, id)));
        settle().await;
        let mut entries = rig.taken(2);
        for committed in 1..=3 {
            rig.tell(1, vec![RaftEvent::Apply(vec![entries.remove(0)])]).await;
            let view = rig.store.view();
            assert_eq!((view.index(), view.services().count()), (committed as u64, committed));
            assert!(writes[committed - 1].is_finished());
            view.verify_indices();
        }
        let tx = rig.store.transact(|tx| Ok::<_, Error>(tx.services().count()));
        assert_eq!(tx.await, Ok(3));
    });
}

#[test]
fn failed_closure_leaves_the_speculative_state_unchanged() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let write = spawn(create(&rig.store, "a"));
        let refusal = spawn(rig.store.transact(|tx| {
            let mut renamed = Service::clone(tx.service(&"a".into()).expect("on the head"));
            renamed.spec = service("a", "another").spec;
            tx.update(renamed)?;
            tx.create(service("b", "a"))?;
            tx.create(service("c", "a"))
        }));
        let after = spawn(rig.store.transact(|tx| {
            let names: Vec<_> = tx.services().map(|service| service.name().to_owned()).collect();
            assert_eq!(names, ["a"]);
            tx.create(service("d", "another"))
        }));
        settle().await;
        let entries = rig.taken(2);
        assert_eq!(entries.len(), 2);
        rig.tell(1, vec![RaftEvent::Apply(entries)]).await;
        assert_eq!(write.await.unwrap(), Ok(()));
        assert_eq!(refusal.await.unwrap(), Err(TransactError::Aborted(Error::NameConflict)));
        assert_eq!(after.await.unwrap(), Ok(()));
        rig.store.view().verify_indices();
    });
}

#[test]
fn transaction_larger_than_an_entry_is_refused() {
    run(async |tree| {
        let store = testing::start(tree, View::default());
        settle().await;
        let outcome = create_large(&store, "a").await;
        assert!(matches!(outcome, Err(TransactError::TooLarge { bytes }) if bytes > 2 << 20));
        create(&store, "a").await.expect("nothing of it was written");
    });
}

fn create_large(store: &Store, id: &'static str) -> impl Future<Output = Outcome> + use<> {
    store.transact(move |tx| {
        let mut large = service(id, id);
        let labels = [("x".to_owned(), "y".repeat(2 << 20))].into();
        let annotations = wire::Annotations { labels, ..named(id) };
        let spec = wire::ServiceSpec { annotations: Some(annotations), ..(*large.spec).clone() };
        large.spec = Arc::new(spec);
        tx.create(large)
    })
}

#[test]
fn refused_large_transaction_leaves_its_batch_unchanged() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let (small, large) = (create(&rig.store, "a"), create_large(&rig.store, "b"));
        let small = spawn(small);
        let large = spawn(large);
        settle().await;
        large.await.expect("not killed").expect_err("too large");
        rig.tell(1, vec![RaftEvent::Apply(rig.taken(2))]).await;
        small.await.expect("not killed").expect("written");
        assert_eq!(rig.store.view().index(), 1, "nothing but the small one exists");
    });
}

/// A subscriber that records events and takes a second to handle each.
pub(super) struct Listener {
    pub(super) heard: Rc<RefCell<Vec<String>>>,
}

impl Actor for Listener {
    type Context = Context<Self>;
}

supervised!(Listener, mailbox = 4);

impl Handler<StoreEvent> for Listener {
    type Result = actix::ResponseFuture<()>;

    fn handle(&mut self, change: StoreEvent, _: &mut Context<Self>) -> Self::Result {
        let index = change.view().index();
        self.heard.borrow_mut().push(match change {
            StoreEvent::Committed { changes, .. } => {
                let ids: Vec<_> = changes.services.keys().map(ToString::to_string).collect();
                format!("{} at {index}", ids.join(" "))
            }
            StoreEvent::Resync { .. } => format!("all at {index}"),
        });
        Box::pin(sleep(Duration::from_secs(1)))
    }
}

#[test]
fn slow_subscriber_gets_coalesced_changes() {
    run(async |tree| {
        let store = testing::start(tree, View::default());
        let events = Rc::<RefCell<Vec<_>>>::default();
        let listener = {
            let events = events.clone();
            tree.child("listener", move |_| Listener { heard: events.clone() })
        };
        settle().await;
        store.subscribe("listener", listener.recipient());
        for id in ["a", "b", "c"] {
            create(&store, id).await.expect("written");
        }
        sleep(Duration::from_secs(5)).await;
        create(&store, "d").await.expect("written");
        sleep(Duration::from_secs(5)).await;
        assert_eq!(*events.borrow(), ["all at 0", "a b c at 3", "d at 4"]);
    });
}

#[test]
fn slow_subscriber_resyncs_only_after_changes_of_half_of_many_tasks() {
    let create_tasks = |tx: &mut Transaction, mut ids: std::ops::Range<usize>| {
        ids.try_for_each(|id| tx.create(Task { id: id.to_string().into(), ..Task::default() }))
    };
    for (existing, expected) in [(10_000, "all at 12"), (12_000, " at 12")] {
        let mut tx = Transaction::begin(&View::default());
        create_tasks(&mut tx, 0..existing).expect("created");
        run(async |tree| {
            let store = testing::start(tree, tx.seal(1, Default::default()).view);
            let events = Rc::<RefCell<Vec<_>>>::default();
            let heard = events.clone();
            let listener = tree.child("listener", move |_| Listener { heard: heard.clone() });
            settle().await;
            store.subscribe("listener", listener.recipient());
            for first in (existing..).step_by(1000).take(11) {
                store
                    .transact(move |tx| create_tasks(tx, first..first + 1000))
                    .await
                    .expect("written");
            }
            sleep(Duration::from_secs(5)).await;
            assert_eq!(*events.borrow(), ["all at 1", expected]);
        });
    }
}

#[test]
fn a_second_subscription_replaces_the_first() {
    run(async |tree| {
        let store = testing::start(tree, View::default());
        let events = Rc::<RefCell<Vec<_>>>::default();
        let listener = {
            let events = events.clone();
            tree.child("listener", move |_| Listener { heard: events.clone() })
        };
        settle().await;
        store.subscribe("listener", listener.recipient());
        store.subscribe("listener", listener.recipient());
        create(&store, "a").await.expect("written");
        sleep(Duration::from_secs(9)).await;
        assert_eq!(*events.borrow(), ["all at 0", "all at 0", "a at 1"]);
    });
}

#[test]
fn callers_above_the_transaction_limit_wait() {
    run(async |tree| {
        let store = testing::start_slow(tree, View::default(), Duration::from_millis(10));
        settle().await;
        let callers: Vec<_> = (0..3000)
            .map(|number| {
                let id = format!("s{number}");
                spawn(store.transact(move |tx| tx.create(service(&id, &id))))
            })
            .collect();
        for caller in callers {
            let outcome = timeout(Duration::from_secs(10), caller).await.expect("in time");
            assert_eq!(outcome.unwrap(), Ok::<_, TransactError<Error>>(()));
        }
        assert_eq!(store.view().services().count(), 3000);
        store.view().verify_indices();
    });
}
