//! A store that answers the barrier of the scheduler long before it sends the committed view
//! (SCHED-2).

use std::{cell::RefCell, rc::Rc, time::Duration};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, ResponseFuture, WrapFuture};
use actors_runtime::{
    environment::testing::environment,
    supervised,
    supervision::{ActorRegistry, Address, RestartBudget, Tree, testing::listen},
};
use actors_state::store::{
    CommittedEntry, CommittedState, MemoryStore, ProposalRejected, Propose, RaftEvent, RaftEvents,
    Store, StoreEvent,
};
use tokio::{task::LocalSet, time::sleep};

use super::*;
use crate::scheduler::Scheduler;

const TERM: u64 = 1;

/// A raft group that accepts a group of entries after one second, for which the store waits, and
/// commits it another second later.
struct Slow {
    memory: Address<MemoryStore>,
}

impl Actor for Slow {
    type Context = Context<Self>;
}

supervised!(Slow, mailbox = 16);

impl Handler<Propose> for Slow {
    type Result = ResponseFuture<Result<(), ProposalRejected>>;

    fn handle(&mut self, propose: Propose, ctx: &mut Context<Self>) -> Self::Result {
        let entries = (propose.first_index..).zip(propose.entries);
        let committed = entries
            .map(|(index, entry)| CommittedEntry { index, term: TERM, data: entry.for_store() })
            .collect();
        let memory = self.memory.clone();
        let applied = async move {
            sleep(Duration::from_secs(2)).await;
            memory
                .send(RaftEvents { epoch: 1, events: vec![RaftEvent::Apply(committed)] })
                .await
                .ok();
        };
        ctx.spawn(applied.into_actor(self).map(|(), _, _| ()));
        Box::pin(async {
            sleep(Duration::from_secs(1)).await;
            Ok(())
        })
    }
}

/// Writes an object that fills a whole group, and that is proposed before the store handles another
/// message.
async fn write_much(store: Store) {
    let labels = [("x".to_owned(), "y".repeat(600_000))].into();
    let annotations = Some(wire::Annotations { labels, ..Default::default() });
    let spec = Some(wire::SecretSpec { annotations, ..Default::default() });
    let secret = wire::Secret { id: "large".to_owned(), spec, ..Default::default() };
    let secret = protocol::objects::Secret::from(secret);
    store.transact(move |tx| tx.create(secret)).await.expect("written");
}

#[test]
fn no_decision_is_made_before_all_earlier_writes_are_loaded() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let big = |id: &str| reserving(id, 2_000_000_000, 0);
        let older = with([plain("a").into(), big("t").into()]);
        let mut newer = Transaction::begin(&older);
        newer.create(running(big("old"), "a")).unwrap();
        let newer = newer.seal(2, NOW).view;

        let published = CommittedState::default();
        let memory = tree.child("store", MemoryStore::factory(published.clone(), environment()));
        let for_raft = memory.clone();
        let raft = tree.child("raft", move |_| Slow { memory: for_raft.clone() });
        let store = Store::new(memory.clone(), published);
        let recovered = RaftEvent::Recovered { view: newer, proposals: raft.recipient() };
        let lead = RaftEvent::BecomeLeader { term: TERM, next_index: 3 };
        memory.send(RaftEvents { epoch: 1, events: vec![recovered, lead] }).await.expect("it runs");

        // The store is busy between the barrier of the scheduler and its subscription.
        let handled = Rc::<RefCell<Vec<String>>>::default();
        let (messages, for_writer) = (handled.clone(), store.clone());
        listen(Some(Box::new(move |actor, message| {
            if actor == "test/store" {
                if messages.borrow().is_empty() {
                    #[expect(clippy::disallowed_methods, reason = "another client writes")]
                    tokio::task::spawn_local(write_much(for_writer.clone()));
                }
                let message = message.rsplit("::").next().unwrap_or_default();
                messages.borrow_mut().push(message.to_owned());
            }
        })));
        let for_scheduler = store.clone();
        let scheduler = tree.child_with_address("scheduler", move |incarnation, own| {
            Scheduler::new(for_scheduler.clone(), environment(), incarnation, own)
        });
        sleep(Duration::from_millis(100)).await;
        assert_eq!(*handled.borrow(), ["Transact", "Transact"], "barrier answered, no view sent");
        scheduler.send(StoreEvent::Resync { view: older }).await.expect("it runs");
        sleep(Duration::from_secs(20)).await;
        listen(None);
        assert!(handled.borrow().contains(&"Subscribe".to_owned()));
        let view = store.view();
        let waiting = view.task(&"t".into()).expect("there");
        assert!(waiting.node_id.is_empty(), "the node is full");
        assert_eq!(&*waiting.status.err, "no suitable node (insufficient resources on 1 node)");
        tree.stop().await;
    });
}
