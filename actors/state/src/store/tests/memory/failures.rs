//! Transactions that raft refuses, that another leader replaces, or during which an actor panics.

use actix::{ActorFutureExt, AsyncContext, WrapFuture};
use actors_runtime::supervision::testing::{PanicPoint, schedule_panic};
use bytes::Bytes;

use super::*;
use crate::store::NotWritten;

/// Blocks raft for a second and then makes it panic.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Die;

impl Handler<Die> for Raft {
    type Result = ();

    fn handle(&mut self, _: Die, ctx: &mut Context<Self>) {
        let busy = sleep(Duration::from_secs(1)).into_actor(self);
        ctx.wait(busy.map(|(), _, _| panic!("a bug in raft")));
    }
}

#[test]
fn rejected_batch_is_not_written_and_its_indexes_are_reused() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        for (refused, reason) in [
            (ProposalRejected::Busy, NotWritten::Busy),
            (ProposalRejected::NotLeading, NotWritten::NotLeader),
        ] {
            *rig.refuse.borrow_mut() = Some(refused);
            let (write, behind) = (create(&rig.store, "a"), create(&rig.store, "b"));
            let (write, behind) = tokio::join!(write, behind);
            assert_eq!(write, Err(TransactError::NotWritten(reason)));
            assert_eq!(behind, Err(TransactError::NotWritten(NotWritten::DependencyFailed)));
        }
        *rig.refuse.borrow_mut() = None;
        let write = spawn(create(&rig.store, "a"));
        settle().await;
        let entries = rig.taken(2);
        assert_eq!(entries[0].index, 1);
        rig.tell(1, vec![RaftEvent::Apply(entries)]).await;
        assert_eq!(write.await.unwrap(), Ok(()));
    });
}

#[test]
fn lost_leadership_resolves_all_transactions() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let proposed = spawn(create(&rig.store, "a"));
        let reader = spawn(rig.store.transact(|tx| Ok::<_, Error>(tx.services().count())));
        settle().await;
        let late = spawn(create(&rig.store, "b"));
        rig.tell(1, vec![RaftEvent::BecomeFollower]).await;
        assert_eq!(proposed.await.unwrap(), Err(TransactError::OutcomeUnknown));
        let not_leading = NotWritten::NotLeader;
        assert_eq!(reader.await.unwrap(), Err(TransactError::NotWritten(not_leading)));
        assert_eq!(late.await.unwrap(), Err(TransactError::NotWritten(not_leading)));
        let entries = rig.taken(2);
        rig.tell(1, vec![RaftEvent::Apply(entries)]).await;
        assert!(rig.store.view().service(&"a".into()).is_some(), "it was written after all");
        assert_eq!(create(&rig.store, "c").await, Err(TransactError::NotWritten(not_leading)));
    });
}

#[test]
fn entry_of_another_leader_does_not_commit_a_transaction() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let write = spawn(create(&rig.store, "a"));
        settle().await;
        let mut entries = rig.taken(2);
        entries[0].term = 3;
        entries[0].data = Bytes::new();
        rig.tell(1, vec![RaftEvent::BecomeFollower, RaftEvent::Apply(entries)]).await;
        assert_eq!(write.await.unwrap(), Err(TransactError::OutcomeUnknown));
        assert_eq!((rig.store.view().index(), rig.store.view().services().count()), (1, 0));
    });
}

#[test]
fn events_of_an_earlier_raft_incarnation_are_ignored() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        rig.recover(2).await;
        let entry = CommittedEntry { index: 1, term: 2, data: Bytes::new() };
        rig.tell(
            1,
            vec![RaftEvent::Apply(vec![entry]), RaftEvent::BecomeLeader { term: 9, next_index: 2 }],
        )
        .await;
        assert_eq!(rig.store.view().index(), 0);
        let refused = create(&rig.store, "a").await;
        assert_eq!(refused, Err(TransactError::NotWritten(NotWritten::NotLeader)));
        rig.recover(1).await;
        rig.tell(2, vec![RaftEvent::BecomeLeader { term: 9, next_index: 1 }]).await;
        let write = spawn(create(&rig.store, "a"));
        settle().await;
        assert_eq!(rig.taken(9).len(), 1, "the newest life goes on");
        drop(write);
    });
}

#[test]
fn undecodable_entry_changes_nothing() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let garbage = CommittedEntry { index: 1, term: 1, data: Bytes::from_static(&[0xff; 9]) };
        rig.tell(1, vec![RaftEvent::BecomeFollower, RaftEvent::Apply(vec![garbage])]).await;
        assert_eq!(rig.store.view().index(), 1);
    });
}

#[test]
fn failed_store_resolves_all_transactions() {
    run(async |tree| {
        let rig = Rig::leading(tree).await;
        let proposed = spawn(create(&rig.store, "a"));
        settle().await;
        let panicking =
            rig.store.transact(|_| -> Result<(), Error> { panic!("a bug in a closure") });
        assert_eq!(panicking.await, Err(TransactError::NotWritten(NotWritten::NotLeader)));
        assert_eq!(proposed.await.unwrap(), Err(TransactError::OutcomeUnknown));
    });
}

/// The next incarnation of raft is not the leader until it reports so.
#[test]
fn raft_failure_during_a_proposal_resolves_all_transactions() {
    let not_written = Err(TransactError::NotWritten(NotWritten::NotLeader));
    let unknown = Err(TransactError::OutcomeUnknown);
    for (panic_point, expected) in [
        (None, not_written.clone()),
        (Some(PanicPoint::BeforeHandling), unknown.clone()),
        (Some(PanicPoint::AfterHandling), unknown),
    ] {
        run(async |tree| {
            let rig = Rig::leading(tree).await;
            match panic_point {
                Some(when) => schedule_panic("test/raft", when),
                // Raft panics while the proposal is in its mailbox.
                None => rig.raft.try_send(Die).expect("there is room"),
            }
            settle().await;
            let proposed = spawn(create(&rig.store, "a"));
            settle().await;
            *rig.refuse.borrow_mut() = Some(ProposalRejected::NotLeading);
            let behind = spawn(create(&rig.store, "b"));
            sleep(Duration::from_secs(2)).await;
            assert_eq!(behind.await.unwrap(), not_written, "{panic_point:?}");
            rig.recover(2).await;
            assert_eq!(proposed.await.unwrap(), expected, "{panic_point:?}");
            rig.taken.borrow_mut().clear();

            *rig.refuse.borrow_mut() = None;
            rig.tell(2, vec![RaftEvent::BecomeLeader { term: 3, next_index: 1 }]).await;
            let later = spawn(create(&rig.store, "a"));
            settle().await;
            let entries = rig.taken(3);
            rig.tell(2, vec![RaftEvent::Apply(entries)]).await;
            assert_eq!(later.await.unwrap(), Ok(()), "{panic_point:?}");
            assert_eq!(rig.store.view().services().count(), 1);
        });
    }
}
