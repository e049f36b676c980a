//! Managers that join and leave.

use std::future::pending;

use actors_state::raft::{GroupMember, MemberAdded, MemberRemoval, MembershipError};
use futures_util::FutureExt;
use node_transport::{join::EMPTY_LOG_KEY, remote::RemoteListener};
use protocol::wire::{
    JoinRequest, JoinResponse, LeaveRequest, LeaveResponse, RaftMember,
    raft_membership_client::RaftMembershipClient,
};
use tonic::{Code, Request, Status};

use super::{Answers, Heard, World, check, run};
use crate::service::serve_joining;

/// Joins as the manager `node_id` that advertises `addr`.
async fn join(world: &World, node_id: &str, addr: &str) -> Result<JoinResponse, Status> {
    let channel = world.called_by(&world.node(node_id)).await;
    let request = JoinRequest { addr: addr.to_owned() };
    RaftMembershipClient::new(channel).join(request).await.map(|joined| joined.into_inner())
}

/// Leaves the raft group as `n2`.
async fn leave(world: &World) -> Result<LeaveResponse, Status> {
    let channel = world.called_by(&world.node("n2")).await;
    let node = Some(RaftMember { raft_id: 2, ..RaftMember::default() });
    let left = RaftMembershipClient::new(channel).leave(LeaveRequest { node }).await;
    left.map(|left| left.into_inner())
}

#[test]
fn member_leaves_unless_the_quorum_would_be_lost() {
    let removed = Ok(MemberRemoval::Removed);
    for (removes, expected) in [
        (removed, None),
        (
            Err(MembershipError::QuorumLoss),
            Some(
                "raft: member cannot be removed, because removing it may result in loss of quorum",
            ),
        ),
        (
            Ok(MemberRemoval::LeadershipTransferred { to: 3 }),
            Some("raft: failed to process the request: node lost leader status"),
        ),
    ] {
        run(&Answers { removes, ..Answers::default() }, async |world| {
            let left = leave(world).await;
            assert_eq!(world.hears(1).await, [Heard::Remove(2)]);
            match expected {
                Some(text) => check(left, Code::FailedPrecondition, text),
                None => drop(left.expect("it has left")),
            }
        });
    }
}

#[test]
fn node_without_the_manager_role_cannot_join() {
    run(&Answers::default(), async |world| {
        for node_id in ["demoted", "unknown"] {
            let text = format!("Permission denied: node {node_id} is not to be a manager");
            let address = world.address.clone();
            check(join(world, node_id, &address).await, Code::PermissionDenied, &text);
        }
        world.hears_nothing();
    });
}

#[test]
fn node_that_does_not_answer_at_its_address_cannot_join() {
    run(&Answers::default(), async |world| {
        let closed = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        let nowhere = closed.address().to_string();
        drop(closed);
        let silent = format!("connection to {nowhere} refused");
        let elsewhere = world.address.clone();
        for (address, reason) in [(&nowhere, &*silent), (&elsewhere, "another node answers there")]
        {
            let text = format!(
                "could not connect to prospective new cluster member using its advertised \
                 address: {address}: {reason}"
            );
            check(join(world, "newcomer", address).await, Code::FailedPrecondition, &text);
        }
        let invalid = join(world, "newcomer", "nowhere").await.expect_err("it has no port");
        assert_eq!(invalid.code(), Code::InvalidArgument);
        world.hears_nothing();
    });
}

#[test]
fn node_that_answers_at_its_address_joins() {
    let founder = |raft_id, node_id: &str| {
        let address = format!("{node_id}:1");
        GroupMember { raft_id, node_id: node_id.to_owned(), address }
    };
    let members = vec![founder(1, "n1"), founder(9, "newcomer")];
    let joins = Ok(MemberAdded { raft_id: 9, members });
    run(&Answers { joins, ..Answers::default() }, async |world| {
        let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        let number = port.address().port();
        let everywhere = format!("0.0.0.0:{number}");
        let tls = world.node("newcomer").remote_config().expect("a configuration");
        let serving = serve_joining(port, tls, pending().boxed().shared());
        // The node listens on all its addresses, and calls from one of them.
        let joined = tokio::select! {
            biased;
            joined = join(world, "newcomer", &everywhere) => joined,
            _ = serving => panic!("it serves"),
        };
        let JoinResponse { raft_id, members, .. } = joined.expect("it exists");
        let named: Vec<_> = members
            .iter()
            .map(|member| (member.raft_id, &*member.node_id, &*member.addr))
            .collect();
        assert_eq!((raft_id, named), (9, vec![(1, "n1", "n1:1"), (9, "newcomer", "newcomer:1")]));
        let (node_id, address) = ("newcomer".to_owned(), format!("127.0.0.1:{number}"));
        // The request does not announce support for learners.
        assert_eq!(world.hears(1).await, [Heard::Join { node_id, address, learns: false }]);
    });
}

/// With its previous raft ID, it would have lost votes and entries that the others count on.
#[test]
fn member_that_joins_without_its_log_is_removed_first() {
    let joins = Ok(MemberAdded { raft_id: 9, members: Vec::new() });
    run(&Answers { joins, ..Answers::default() }, async |world| {
        let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        let address = port.address().to_string();
        let member = world.node("n2");
        let tls = member.remote_config().expect("a configuration");
        let serving = serve_joining(port, tls, pending().boxed().shared());
        let mut request = Request::new(JoinRequest { addr: address.clone() });
        request.metadata_mut().insert(EMPTY_LOG_KEY, "true".parse().expect("a word"));
        let mut client = RaftMembershipClient::new(world.called_by(&member).await);
        tokio::select! {
            biased;
            joined = client.join(request) => joined.expect("it joins"),
            _ = serving => panic!("it serves"),
        };
        let join = Heard::Join { node_id: "n2".to_owned(), address, learns: false };
        assert_eq!(world.hears(2).await, [Heard::Remove(2), join]);
    });
}
