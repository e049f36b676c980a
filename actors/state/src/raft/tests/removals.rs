//! A removed voter stays as long as the other voter may need its vote.

use std::time::Duration;

use protocol::raftpb::{Entry, EntryType, Message, MessageType};
use tokio::time::sleep;

use super::{
    LONG, SECOND,
    rig::{Machine, Network, run},
};
use crate::{
    log::simulated::{Crash, DiskBehavior},
    raft::{
        AddMember, Error, GetStatus, MemberRemoved, ProcessMessage, RemoveMember, Status,
        logic::MembershipChange,
    },
};

async fn status(machine: &Machine) -> Status {
    machine.peer().send(GetStatus).await.expect("alive").expect("a member")
}

/// A message of member 1 to member 2.
fn message(kind: MessageType, term: u64) -> Message {
    let (from, to, term) = (Some(1), Some(2), Some(term));
    Message { r#type: Some(kind.into()), from, to, term, ..Message::default() }
}

#[test]
fn leader_that_has_committed_its_own_removal_stays_until_it_is_told() {
    run(async || {
        // The test acts as member 1.
        let mut machine = Network::default().several(2, 50).remove(1);
        machine.start();
        let receive = async |machine: &Machine, message| {
            assert_eq!(machine.peer().send(ProcessMessage(message)).await, Ok(Ok(())));
            sleep(Duration::from_millis(50)).await;
        };
        let Status { term, last, .. } = status(&machine).await;
        let entries = vec![Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            term: Some(5),
            index: Some(last + 1),
            data: Some(MembershipChange::Remove(2).encode()),
        }];
        let (log_term, index) = (Some(term), Some(last));
        let append = Message { entries, log_term, index, ..message(MessageType::MsgApp, 5) };
        receive(&machine, append).await;
        sleep(3 * SECOND).await;
        receive(&machine, message(MessageType::MsgPreVoteResp, 6)).await;
        receive(&machine, message(MessageType::MsgVoteResp, 6)).await;
        let index = Some(last + 2);
        receive(&machine, Message { index, ..message(MessageType::MsgAppResp, 6) }).await;
        assert_eq!(status(&machine).await.committed, last + 2);

        sleep(LONG).await;
        assert!(machine.ended.borrow().is_empty(), "it has only lost leadership");
        machine.crash(Crash::Process);
        machine.start();
        sleep(LONG).await;
        assert!(machine.ended.borrow().is_empty(), "it has only restarted");
        assert_eq!(status(&machine).await.committed, last + 2);
        receive(&machine, Message { commit: index, ..message(MessageType::MsgHeartbeat, 7) }).await;
        assert!(matches!(machine.ended.borrow().as_slice(), [Error::Removed(MemberRemoved)]));
    });
}

#[test]
fn next_removal_does_not_reveal_one_whose_commit_is_not_durable() {
    run(async || {
        let network = Network::default();
        let mut machines = network.several(2, 51);
        machines.iter_mut().for_each(Machine::start);
        let leader = network.until_leader(&machines).await;
        let (leader, voter) = (&machines[leader], machines[1 - leader].config.member.raft_id);
        let (node_id, address) = ("node-3".to_owned(), "node-3:4242".to_owned());
        let joined = leader.peer().send(AddMember { node_id, address, as_learner: true }).await;
        let learner = joined.expect("alive").expect("joined").raft_id;
        let sync_time = Duration::from_millis(300)..Duration::from_millis(301);
        leader.disk.set_behavior(DiskBehavior { sync_time, ..DiskBehavior::default() });
        let remove = async |raft_id| leader.peer().send(RemoveMember { raft_id }).await;
        let answer = async || {
            let message = Message { from: Some(voter), ..Message::default() };
            leader.peer().send(ProcessMessage(message)).await.expect("alive")
        };
        let first = async {
            remove(voter).await.expect("alive").expect("removed");
            sleep(Duration::from_millis(100)).await;
            answer().await
        };
        let (early, second) = tokio::join!(biased; first, remove(learner));
        second.expect("alive").expect("removed");
        sleep(SECOND).await;
        assert_eq!((early, answer().await), (Ok(()), Err(MemberRemoved)));
    });
}
