//! Messages between two members, with the real transport and the real service.

use std::sync::atomic::{AtomicUsize, Ordering};

use actors_state::raft::{DeliveryReport, DeliveryStatus, GroupMember, MemberRemoved, Transport};
use bytes::Bytes;
use futures_util::stream;
use node_transport::{
    identity::anonymous_config,
    remote::{
        ExpectedPeer, MemberAddresses, PersistentRemotes, RaftTransport, TransportConfig, dial,
    },
};
use protocol::{
    raftpb::{Entry, Message, MessageType, Snapshot},
    swarm::replication_client::ReplicationClient,
    wire::{
        NodeRole, ProcessRaftMessageRequest, ProcessRaftMessageResponse, ResolveAddressRequest,
        ResolveAddressResponse, StreamRaftMessageRequest, StreamRaftMessageResponse,
        raft_client::RaftClient,
        raft_server::{self, RaftServer},
    },
};
use tonic::{Code, Request, Response, Status, Streaming, service::Routes, transport::Channel};
use tower::util::MapRequestLayer;

use super::{Answers, Heard, World, check, run, run_as, subject};
use crate::service::{self, REQUEST_BYTES_MAX};

/// Managers in other languages compare this text.
const REMOVED: &str = "raft: member was removed from the cluster";

fn append(from: u64, to: u64) -> Message {
    let entries = vec![Entry { index: Some(8), data: Some("data".into()), ..Entry::default() }];
    Message {
        r#type: Some(MessageType::MsgApp.into()),
        from: Some(from),
        to: Some(to),
        term: Some(3),
        index: Some(7),
        entries,
        ..Message::default()
    }
}

/// A snapshot whose bytes are not all the same.
fn snapshot(bytes: usize) -> Message {
    let data: Bytes = (0..bytes).map(|at| (at / 1000) as u8).collect();
    let snapshot = Some(Snapshot { data: Some(data), metadata: None });
    let r#type = Some(MessageType::MsgSnap.into());
    Message { r#type, snapshot, entries: Vec::new(), ..append(2, 1) }
}

/// Sends a message in one call, and in a stream of one part.
async fn both_ways(channel: Channel, message: Message) -> [Result<(), Status>; 2] {
    let mut client = RaftClient::new(channel);
    let whole = ProcessRaftMessageRequest { message: Some(message.clone()) };
    let part = StreamRaftMessageRequest { message: Some(message) };
    [
        client.process_raft_message(whole).await.map(drop),
        client.stream_raft_message(stream::iter([part])).await.map(drop),
    ]
}

fn twice(message: Message) -> [Heard; 2] {
    [message.clone(), message].map(|message| Heard::Message(message.into()))
}

impl World {
    /// Sends a message from `n2` with the transport of a manager. Returns the next `count` messages
    /// that either raft actor receives.
    async fn carried(&mut self, message: Message, count: usize) -> Vec<Heard> {
        self.carried_all([message], count).await
    }

    async fn carried_all(
        &mut self,
        messages: impl IntoIterator<Item = Message>,
        count: usize,
    ) -> Vec<Heard> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let directory = MemberAddresses::default();
        let (node_id, address) = ("n1".to_owned(), self.address.clone());
        directory.group().set_for_test(
            2,
            Some(1),
            vec![GroupMember { raft_id: 1, node_id, address }],
        );
        let (transport, mut worker) = RaftTransport::new(TransportConfig {
            directory,
            remotes: PersistentRemotes::open(folder.path(), []).expect("a book"),
            tls: self.node("n2").member_config().expect("a configuration"),
            address: "0.0.0.0:7".to_owned(),
        });
        messages.into_iter().for_each(|message| transport.send(message));
        let reports = self.reports.clone();
        tokio::select! {
            biased;
            received = self.hears(count) => received,
            () = worker.run(reports) => panic!("the carrier lives"),
        }
    }
}

#[test]
fn messages_of_a_member_reach_raft() {
    run(&Answers::default(), async |world| {
        let channel = world.called_by(&world.node("n2")).await;
        for outcome in both_ways(channel, append(2, 1)).await {
            outcome.expect("taken");
        }
        assert_eq!(world.hears(2).await, twice(append(2, 1)));
        // The log does not name this sender yet, so raft decides.
        let channel = world.called_by(&world.node("newcomer")).await;
        for outcome in both_ways(channel, append(3, 1)).await {
            outcome.expect("taken");
        }
        assert_eq!(world.hears(2).await, twice(append(3, 1)));
    });
}

#[test]
fn message_that_is_not_for_raft_is_ignored() {
    run(&Answers::default(), async |world| {
        let channel = world.called_by(&world.node("n2")).await;
        let proposal = Message { r#type: Some(MessageType::MsgProp.into()), ..append(2, 1) };
        for message in [proposal, append(2, 9)] {
            for outcome in both_ways(channel.clone(), message).await {
                outcome.expect("taken");
            }
        }
        let mut client = RaftClient::new(channel);
        let empty = ProcessRaftMessageRequest { message: None };
        client.process_raft_message(empty).await.expect("taken");
        let part = || StreamRaftMessageRequest { message: Some(append(2, 1)) };
        let parts = client.stream_raft_message(stream::iter([part(), part()])).await;
        check(parts, Code::InvalidArgument, "only a snapshot may come in parts");
        world.hears_nothing();
    });
}

#[test]
fn address_of_a_member_is_learned_from_its_messages() {
    run(&Answers::default(), async |world| {
        let received = world.carried(append(2, 1), 1).await;
        assert_eq!(received, [Heard::Message(append(2, 1).into())]);
        // The member listens on all its addresses, and calls from one of them.
        assert_eq!(world.directory.address(2).as_deref(), Some("127.0.0.1:7"));
    });
}

#[test]
fn snapshot_larger_than_a_request_arrives_complete() {
    run(&Answers::default(), async |world| {
        let large = snapshot(2 * REQUEST_BYTES_MAX + 1);
        let mut received = world.carried(large.clone(), 2).await;
        let arrived = DeliveryReport { to: 1, delivery: DeliveryStatus::SnapshotDelivered };
        assert_eq!(received.pop(), Some(Heard::Report(arrived)));
        assert!(received == [Heard::Message(large.into())], "every byte is in its place");
    });
}

/// A manager that does not support streams.
struct Old(service::Raft);

#[tonic::async_trait]
impl raft_server::Raft for Old {
    async fn process_raft_message(
        &self,
        request: Request<ProcessRaftMessageRequest>,
    ) -> Result<Response<ProcessRaftMessageResponse>, Status> {
        self.0.process_raft_message(request).await
    }

    async fn resolve_address(
        &self,
        request: Request<ResolveAddressRequest>,
    ) -> Result<Response<ResolveAddressResponse>, Status> {
        self.0.resolve_address(request).await
    }

    async fn stream_raft_message(
        &self,
        _: Request<Streaming<StreamRaftMessageRequest>>,
    ) -> Result<Response<StreamRaftMessageResponse>, Status> {
        Err(Status::unimplemented("unknown method StreamRaftMessage"))
    }
}

#[test]
fn member_without_streams_receives_whole_messages() {
    let old = |services: &service::Services| {
        let raft = RaftServer::new(Old(services.raft.clone()));
        Routes::new(raft.max_decoding_message_size(REQUEST_BYTES_MAX))
    };
    run_as(old, &Answers::default(), async |world| {
        let received = world.carried_all(vec![append(2, 1); 2], 2).await;
        assert_eq!(received, twice(append(2, 1)));
        let small = snapshot(1 << 20);
        let arrived = DeliveryReport { to: 1, delivery: DeliveryStatus::SnapshotDelivered };
        let expected = [Heard::Message(small.clone().into()), Heard::Report(arrived)];
        assert!(world.carried(small, 2).await == expected);
    });
}

#[test]
fn removed_member_is_told_of_its_removal() {
    let answers = Answers { receives: Err(MemberRemoved), ..Answers::default() };
    run(&answers, async |world| {
        let channel = world.called_by(&world.node("n2")).await;
        for outcome in both_ways(channel, append(2, 1)).await {
            check(outcome, Code::NotFound, REMOVED);
        }
        world.hears(2).await;
        let refused = DeliveryReport { to: 1, delivery: DeliveryStatus::MemberRemoved };
        let expected = [Heard::Message(append(2, 1).into()), Heard::Report(refused)];
        assert_eq!(world.carried(append(2, 1), 2).await, expected);
        let logged = Some("10.0.0.1:4242");
        assert_eq!(world.directory.address(2).as_deref(), logged, "what it said is forgotten");
    });
}

#[test]
fn members_are_found_by_their_ids() {
    run(&Answers::default(), async |world| {
        let mut client = RaftClient::new(world.called_by(&world.node("n2")).await);
        let found = client.resolve_address(ResolveAddressRequest { raft_id: 2 }).await;
        assert_eq!(found.expect("it is a member").into_inner().addr, "10.0.0.1:4242");
        let unknown = client.resolve_address(ResolveAddressRequest { raft_id: 9 }).await;
        check(unknown, Code::NotFound, "raft: member unknown");
    });
}

#[test]
fn message_in_the_name_of_another_member_is_refused() {
    run(&Answers::default(), async |world| {
        let channel = world.called_by(&world.node("newcomer")).await;
        for outcome in both_ways(channel, append(2, 1)).await {
            let text = "the messages of member 2 are not this node's to send";
            check(outcome, Code::PermissionDenied, text);
        }
        world.hears_nothing();
        assert_eq!(world.directory.address(2).as_deref(), Some("10.0.0.1:4242"));
    });
}

#[test]
fn only_managers_of_this_cluster_reach_raft() {
    run(&Answers::default(), async |world| {
        let mut other = subject("n2", NodeRole::Manager);
        other.cluster_id = "another".into();
        let anonymous = anonymous_config(None).expect("a configuration");
        let anonymous =
            dial(&world.address, ExpectedPeer::Manager, anonymous).await.expect("it listens");
        let worker = world.named(&subject("n2", NodeRole::Worker));
        for (channel, reason) in [
            (anonymous.channel, "no client certificates in request"),
            (world.called_by(&worker).await, "not part of OUs: [swarm-manager]"),
            (world.called_by(&world.named(&other)).await, "not part of organization: c"),
            (world.called_by(&world.node("gone")).await, "node gone was removed from swarm"),
        ] {
            let resolve = ResolveAddressRequest { raft_id: 2 };
            let resolved =
                RaftClient::new(channel.clone()).resolve_address(resolve).await.map(drop);
            for outcome in both_ways(channel, append(2, 1)).await.into_iter().chain([resolved]) {
                let refused = outcome.expect_err(reason);
                assert_eq!(refused.code(), Code::PermissionDenied, "{reason}");
                assert!(refused.message().ends_with(reason), "{refused:?}");
            }
        }
        world.hears_nothing();
    });
}

#[test]
fn appends_after_the_first_share_one_call_and_none_is_lost_to_a_full_mailbox() {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let counted = |services: &service::Services| {
        let count = MapRequestLayer::new(|request: http::Request<_>| {
            CALLS.fetch_add(1, Ordering::Relaxed);
            request
        });
        services.remote_routes().into_axum_router().layer(count).into()
    };
    run_as(counted, &Answers::default(), async |world| {
        let appends = (100..300).map(|index| Message { index: Some(index), ..append(2, 1) });
        let heard = world.carried_all(appends.clone(), 200).await;
        assert_eq!(CALLS.load(Ordering::Relaxed), 2);
        assert_eq!(heard, Vec::from_iter(appends.map(|it| Heard::Message(it.into()))));
    });
}

#[test]
fn stream_ends_at_a_message_in_another_name_or_of_a_removed_member() {
    run(&Answers { receives: Err(MemberRemoved), ..Answers::default() }, async |world| {
        let mut client = ReplicationClient::new(world.called_by(&world.node("newcomer")).await);
        for (from, code) in [(2, Code::PermissionDenied), (7, Code::NotFound)] {
            world.hears_nothing();
            let request = ProcessRaftMessageRequest { message: Some(append(from, 1)) };
            let mut response = client.send(stream::iter([request])).await.unwrap().into_inner();
            assert_eq!(response.message().await.unwrap_err().code(), code);
        }
    });
}

/// The fake raft answers every message with an error. The sender gets that error only if the stream
/// has waited for an answer, so the error shows the wait.
#[test]
fn stream_waits_for_raft_only_beyond_the_limit_of_unconfirmed_bytes() {
    run(&Answers { receives: Err(MemberRemoved), ..Answers::default() }, async |world| {
        let member = GroupMember { raft_id: 2, node_id: "n2".into(), address: "n2:1".into() };
        world.directory.group().set_for_test(1, None, vec![member]);
        let mut client = ReplicationClient::new(world.called_by(&world.node("n2")).await);

        // Two messages of 3 MiB stay below `UNCONFIRMED_BYTES_MAX` (8 MiB), and three exceed it.
        for (count, has_waited) in [(2, false), (3, true)] {
            let request = ProcessRaftMessageRequest { message: Some(snapshot(3 << 20)) };
            let mut answers = client.send(stream::iter(vec![request; count])).await.unwrap();
            assert_eq!(answers.get_mut().message().await.is_err(), has_waited);
        }
    });
}
