//! Membership changes in whose place raft-rs commits empty entries.

use actors_runtime::supervision::Address;
use protocol::wire::RaftMember;
use tokio::time::timeout;

use super::{
    LONG,
    rig::{Machine, Network, create, run},
};
use crate::{
    raft::{
        AddMember, GetStatus, MemberRemoval, MembershipError, ReadCommitted, RemoveMember, Status,
        logic::MembershipChange, node::actor::RaftNode,
    },
    store::ProposeMembershipChange,
};

async fn status(peer: &Address<RaftNode>) -> Status {
    peer.send(GetStatus).await.expect("alive").expect("a member")
}

fn join(node_id: &str) -> AddMember {
    AddMember { node_id: node_id.to_owned(), address: format!("{node_id}:4242"), as_learner: true }
}

/// Returns a change that is not in the queue of the raft actor, unlike all changes of its own.
fn unannounced(of: &Status) -> ProposeMembershipChange {
    let member = RaftMember {
        raft_id: 1,
        node_id: "node-1".to_owned(),
        addr: "moved:1".to_owned(),
        status: Some(Default::default()),
    };
    let change = MembershipChange::UpdateAddress(member).encode();
    ProposeMembershipChange { term: of.term, change, is_allowed: Box::new(|_| true) }
}

/// Sends a request directly after a change that is not applied yet, and returns its result. The
/// change is applied, and an empty entry follows in place of the request.
async fn asked_too_early<T>(
    machine: &Machine,
    ask: impl AsyncFnOnce(Address<RaftNode>) -> Result<T, MembershipError>,
) -> Result<T, MembershipError> {
    let peer = machine.peer();
    let before = status(&peer).await;
    let first = machine.memory().send(unannounced(&before));
    let (first, second) = tokio::join!(first, timeout(LONG, ask(peer.clone())));
    assert_eq!(first, Ok(Ok(before.last + 1)));
    let page = peer.send(ReadCommitted { from: before.last + 1 }).await.expect("alive");
    let indices: Vec<_> = page.entries.iter().map(|entry| entry.index).collect();
    assert_eq!(indices, [before.last + 1, before.last + 2]);
    let after = status(&peer).await;
    assert_eq!(after.members[0].address, "moved:1");
    assert_eq!(after.members.len(), before.members.len(), "the members are the same");
    assert_eq!((after.voters, after.learners), (before.voters, before.learners));
    assert_eq!(after.membership_index, before.membership_index);
    second.expect("it is not left without an answer")
}

#[test]
fn request_that_becomes_an_empty_entry_is_refused() {
    run(async || {
        let network = Network::default();
        let mut machines = network.three(40);
        machines.iter_mut().for_each(Machine::start);
        let machine = &machines[network.until_leader(&machines).await];
        let joins =
            asked_too_early(machine, async |peer| peer.send(join("node-4")).await.expect("alive"));
        assert_eq!(joins.await, Err(MembershipError::Refused));
        let joined = machine.peer().send(join("node-4")).await.expect("alive");
        let raft_id = joined.expect("nothing is pending any more").raft_id;
        let leaves = asked_too_early(machine, async |peer| {
            peer.send(RemoveMember { raft_id }).await.expect("alive")
        });
        assert_eq!(leaves.await, Err(MembershipError::Refused));
        let removed = machine.peer().send(RemoveMember { raft_id }).await;
        assert_eq!(removed, Ok(Ok(MemberRemoval::Removed)));
        create(&machine.store(), "after").await.expect("the numbers still fit");
    });
}
