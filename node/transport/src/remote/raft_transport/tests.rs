//! Tests of the raft transport: chunks, real connections, and unreachable members.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use actix::{Actor, Context, Handler};
use actors_runtime::{
    environment::Clock,
    supervised,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::raft::{DeliveryReport, DeliveryStatus, GroupMember, Transport};
use bytes::Bytes;
use node_os::clock::SystemClock;
use proptest::prelude::*;
use protocol::{
    raftpb::{Entry, Message, MessageType, Snapshot},
    wire::{
        Peer, ProcessRaftMessageRequest, ProcessRaftMessageResponse, ResolveAddressRequest,
        ResolveAddressResponse, StreamRaftMessageRequest, StreamRaftMessageResponse, WeightedPeer,
        raft_server,
    },
};
use rustls::ClientConfig;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::LocalSet,
    time::timeout,
};
use tonic::{Request, Response, Status, Streaming, transport::Server};

use super::{
    ON_THE_WAY_MAX, RaftTransport, TransportConfig,
    chunks::{ChunkAssembler, ChunkError, chunks},
};
use crate::{
    identity::{Identity, anonymous_config},
    remote::{MemberAddresses, PeerConnections, PersistentRemotes, RemoteListener},
};

fn snapshot(data: Bytes) -> Message {
    let snapshot = Some(Snapshot { data: Some(data), metadata: None });
    let r#type = Some(MessageType::MsgSnap.into());
    Message { r#type, index: Some(7), snapshot, ..Message::default() }
}

fn assembled(all: Vec<Option<Message>>) -> Result<Message, ChunkError> {
    let mut assembly = ChunkAssembler::default();
    for part in all {
        assembly.add(part)?;
    }
    assembly.finish()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn chunks_assemble_to_the_original_message(bytes in 0_usize..(10 << 20), fill: u8) {
        let message = snapshot(vec![fill; bytes].into());
        let all: Vec<_> = chunks(message.clone()).collect();
        prop_assert_eq!(all.len(), bytes.div_ceil(3 << 20).max(1));
        let largest = all.iter().map(prost::Message::encoded_len).max();
        prop_assert!(largest < Some(4 << 20), "a manager takes 4 MiB at once");
        let all = all.into_iter().map(|part| part.message).collect();
        prop_assert_eq!(assembled(all), Ok(message));
    }
}

#[test]
fn chunks_of_different_messages_are_refused() {
    let part = || Some(snapshot(Bytes::from_static(b"part")));
    let other = Some(Message { index: Some(8), ..snapshot(Bytes::new()) });
    let append =
        || Some(Message { r#type: Some(MessageType::MsgApp.into()), ..Message::default() });
    for (all, expected) in [
        (vec![], ChunkError::Empty),
        (vec![None], ChunkError::Empty),
        (vec![part(), other], ChunkError::Mixed),
        (vec![append(), append()], ChunkError::NoSnapshot),
        (vec![part(), append()], ChunkError::NoSnapshot),
    ] {
        assert_eq!(assembled(all), Err(expected));
    }
}

/// Receives the delivery reports.
struct Told(mpsc::UnboundedSender<DeliveryReport>);

impl Actor for Told {
    type Context = Context<Self>;
}

supervised!(Told, mailbox = 16);

impl Handler<DeliveryReport> for Told {
    type Result = ();

    fn handle(&mut self, report: DeliveryReport, _: &mut Context<Self>) {
        self.0.send(report).ok();
    }
}

/// A member that accepts messages. It does not respond to snapshots and heartbeats, which close the
/// connection.
struct Member {
    /// The address that it returns to callers.
    address: String,
    cut: mpsc::UnboundedSender<()>,
    /// Receives the accepted messages.
    heard: mpsc::UnboundedSender<Message>,
}

#[tonic::async_trait]
impl raft_server::Raft for Member {
    async fn process_raft_message(
        &self,
        _: Request<ProcessRaftMessageRequest>,
    ) -> Result<Response<ProcessRaftMessageResponse>, Status> {
        Ok(Response::new(ProcessRaftMessageResponse {}))
    }

    async fn resolve_address(
        &self,
        _: Request<ResolveAddressRequest>,
    ) -> Result<Response<ResolveAddressResponse>, Status> {
        Ok(Response::new(ResolveAddressResponse { addr: self.address.clone() }))
    }

    async fn stream_raft_message(
        &self,
        request: Request<Streaming<StreamRaftMessageRequest>>,
    ) -> Result<Response<StreamRaftMessageResponse>, Status> {
        let mut parts = request.into_inner();
        let first = parts.message().await?.and_then(|part| part.message);
        let cuts = [MessageType::MsgSnap, MessageType::MsgHeartbeat];
        let first = first.unwrap_or_default();
        if cuts.contains(&first.r#type()) {
            self.cut.send(()).ok();
            std::future::pending::<()>().await;
        }
        self.heard.send(first).ok();
        Ok(Response::new(StreamRaftMessageResponse {}))
    }
}

/// Forwards this number of connections, one after the other, and closes each on request. Then it behaves like
/// a process that closes its port last: it accepts and drops one more connection, and refuses all others.
async fn relay(
    listener: TcpListener,
    connections: usize,
    to: SocketAddr,
    mut cuts: mpsc::UnboundedReceiver<()>,
) {
    for _ in 0..connections {
        let (mut caller, _) = listener.accept().await.expect("a caller");
        let mut member = TcpStream::connect(to).await.expect("it listens");
        tokio::select! {
            biased;
            _ = cuts.recv() => {}
            _ = copy_bidirectional(&mut caller, &mut member) => {}
        }
    }
    drop(listener.accept().await);
}

/// Returns the configuration of a manager that knows no other managers.
fn config(folder: &Path, directory: MemberAddresses, tls: Arc<ClientConfig>) -> TransportConfig {
    let book = PersistentRemotes::open(folder, []).expect("a book");
    TransportConfig { directory, remotes: book, tls, address: "here:1".to_owned() }
}

/// A transport to a leader whose connections fail, the reports that raft gets, and the trigger that closes a
/// connection.
struct Broken {
    carrier: Arc<RaftTransport>,
    told: mpsc::UnboundedReceiver<DeliveryReport>,
    cut: mpsc::UnboundedSender<()>,
    /// The messages that the member has accepted.
    heard: mpsc::UnboundedReceiver<Message>,
}

/// Runs a test with this number of connections that fail. All others are refused.
async fn broken(connections: usize, test: impl AsyncFnOnce(Broken)) {
    called(Log::Right, connections, test).await;
}

/// What the sender's log contains about the member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Log {
    Right,
    /// Another node ID.
    Foreign,
    /// A former address. Another manager knows the new one.
    Old,
    /// Nothing yet. The member has called without advertising an address.
    Behind,
}

async fn called(log: Log, connections: usize, test: impl AsyncFnOnce(Broken)) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let identity = Identity::open(folder.path(), &SystemClock.now()).expect("an identity");
    let credentials = identity.credentials().expect("credentials");
    let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
    let (behind, listener) = (port.address(), TcpListener::bind("127.0.0.1:0").await);
    let listener = listener.expect("a port");
    let directory = MemberAddresses::default();
    let address = listener.local_addr().expect("an address").to_string();
    // The test uses one certificate for both ends, so the member has the sender's node ID.
    let own = identity.node_id().to_string();
    let leader = match log {
        Log::Right => Some(GroupMember { raft_id: 2, node_id: own, address: address.clone() }),
        Log::Foreign => Some(GroupMember {
            raft_id: 2,
            node_id: "another".to_owned(),
            address: address.clone(),
        }),
        Log::Old => {
            let left = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let left = left.local_addr().expect("an address").to_string();
            Some(GroupMember { raft_id: 2, node_id: own, address: left })
        }
        Log::Behind => None,
    };
    directory.group().set_for_test(1, Some(2), leader.into_iter().collect());
    if log == Log::Behind {
        directory.record_advertised(2, identity.node_id().as_str(), None);
    }
    let (cut, cuts) = mpsc::unbounded_channel();
    let (hear, heard) = mpsc::unbounded_channel();
    let tls = credentials.remote_config().expect("a configuration");
    let incoming = port.incoming(tls, PeerConnections::default());
    let service = raft_server::RaftServer::new(Member {
        address: address.clone(),
        cut: cut.clone(),
        heard: hear,
    });
    let serving = Server::builder().add_service(service).serve_with_incoming(incoming);
    let (tell, told) = mpsc::unbounded_channel();
    let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
    let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
    let raft = tree.child("raft", move |_| Told(tell.clone()));
    let tls = credentials.member_config().expect("a configuration");
    let config = config(folder.path(), directory, tls);
    let peer = Some(Peer { node_id: identity.node_id().to_string(), addr: address });
    config.remotes.update(&[WeightedPeer { peer, weight: 1 }]);
    let (carrier, mut worker) = RaftTransport::new(config);
    let tested = timeout(Duration::from_secs(60), test(Broken { carrier, told, cut, heard }));
    let relayed = async {
        relay(listener, connections, behind, cuts).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        tested = tested => tested.expect("it does not wait for ever"),
        () = worker.run(raft.recipient()) => panic!("the carrier lives"),
        _ = serving => panic!("the member serves"),
        () = relayed => panic!("the listener has ended"),
    }
    tree.stop().await;
}

fn to_member(message: Message) -> Message {
    Message { to: Some(2), ..message }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), test);
}

#[test]
fn every_snapshot_lost_with_a_connection_is_reported() {
    run(broken(2, async |Broken { carrier, mut told, .. }| {
        // Raft sends the next snapshot only after the report about the first.
        for _ in 0..2 {
            carrier.send(to_member(snapshot(vec![7; 8 << 20].into())));
            let lost = DeliveryReport { to: 2, delivery: DeliveryStatus::SnapshotFailed };
            while told.recv().await.expect("raft lives") != lost {}
        }
    }));
}

/// The report is repeated until another member leads, because one may be lost or arrive too early.
#[test]
fn refused_connections_to_the_leader_are_reported() {
    let gone = DeliveryReport { to: 2, delivery: DeliveryStatus::ConnectionRefused };
    let reported_twice = async |told: &mut mpsc::UnboundedReceiver<DeliveryReport>| {
        for _ in 0..2 {
            while told.recv().await.expect("raft lives") != gone {}
        }
    };
    let of = |kind: MessageType| Message { r#type: Some(kind.into()), ..Message::default() };
    // First without a call in progress, then with one. The order in which its failure and the closed
    // connection are detected is random.
    run(broken(1, async |Broken { carrier, mut told, cut, heard: mut taken }| {
        carrier.send(to_member(of(MessageType::MsgAppResp)));
        taken.recv().await.expect("the member lives");
        cut.send(()).expect("it is passed on");
        reported_twice(&mut told).await;
    }));
    for _ in 0..20 {
        run(broken(1, async |Broken { carrier, mut told, .. }| {
            carrier.send(to_member(of(MessageType::MsgHeartbeat)));
            reported_twice(&mut told).await;
        }));
    }
}

#[test]
fn another_node_at_the_address_of_a_member_gets_no_messages() {
    run(called(Log::Foreign, 2, async |Broken { carrier, mut told, mut heard, .. }| {
        carrier.send(to_member(Message::default()));
        let lost = DeliveryReport { to: 2, delivery: DeliveryStatus::Unreachable };
        assert_eq!(told.recv().await, Some(lost));
        assert!(heard.try_recv().is_err());
    }));
}

/// The last entry of the log adds the member, but is not known to be committed.
#[test]
fn member_that_the_log_does_not_contain_is_found_among_known_managers() {
    run(called(Log::Behind, 3, async |Broken { carrier, mut heard, .. }| {
        carrier.send(to_member(Message::default()));
        assert!(heard.recv().await.is_some());
    }));
}

/// No leader is left that could write the new address to the log.
#[test]
fn member_with_a_new_address_is_found_through_known_managers() {
    run(called(Log::Old, 3, async |Broken { carrier, mut told, mut heard, .. }| {
        let said = async {
            loop {
                carrier.send(to_member(Message::default()));
                // A lost message is reported, and sent again.
                told.recv().await.expect("raft lives");
            }
        };
        tokio::select! {
            biased;
            message = heard.recv() => assert!(message.is_some()),
            () = said => {}
        }
    }));
}

#[test]
fn messages_queued_during_a_call_are_merged() {
    const COUNT: u64 = 200;
    let append = |index| {
        let r#type = Some(MessageType::MsgApp.into());
        let entries = vec![Entry { index: Some(index + 1), ..Entry::default() }];
        Message { r#type, index: Some(index), entries, ..Message::default() }
    };
    run(broken(1, async |Broken { carrier, mut heard, .. }| {
        (0..COUNT).for_each(|index| carrier.send(to_member(append(index))));
        let (mut calls, mut entries) = (0, Vec::new());
        while entries.len() < COUNT as usize {
            let message = heard.recv().await.expect("the member lives");
            assert_eq!(message.index(), entries.len() as u64, "none is left out");
            entries.extend(message.entries);
            calls += 1;
        }
        assert!(entries.iter().map(Entry::index).eq(1..=COUNT));
        assert!(calls < COUNT / 4, "{calls} calls");
    }));
}

#[test]
fn snapshot_is_queued_although_the_message_queue_is_full() {
    run(async {
        let (tell, mut reports) = mpsc::unbounded_channel();
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let raft = tree.child("raft", move |_| Told(tell.clone()));
        let folder = tempfile::tempdir().expect("a temporary folder");
        let config = config(folder.path(), MemberAddresses::default(), anonymous_tls());
        let (carrier, mut worker) = RaftTransport::new(config);
        for _ in 0..=ON_THE_WAY_MAX {
            carrier.send(to_member(Message::default()));
        }
        carrier.send(to_member(snapshot(Bytes::new())));
        let lost = DeliveryReport { to: 2, delivery: DeliveryStatus::SnapshotFailed };
        let seen = async { while reports.recv().await.expect("raft lives") != lost {} };
        tokio::select! {
            biased;
            seen = timeout(Duration::from_secs(60), seen) => seen.expect("it was not dropped"),
            () = worker.run(raft.recipient()) => panic!("the carrier lives"),
        }
        tree.stop().await;
    });
}

#[test]
fn restarted_worker_reports_the_snapshot_that_it_has_lost() {
    run(async {
        let (tell, mut reports) = mpsc::unbounded_channel();
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let raft = tree.child("raft", move |_| Told(tell.clone()));
        let folder = tempfile::tempdir().expect("a temporary folder");
        let config = config(folder.path(), MemberAddresses::default(), anonymous_tls());
        let (transport, mut worker) = RaftTransport::new(config);
        worker.queue(to_member(snapshot(Bytes::new())), &raft.recipient()).await;
        drop(transport);
        worker.run(raft.recipient()).await;
        let lost = DeliveryReport { to: 2, delivery: DeliveryStatus::SnapshotFailed };
        assert_eq!(reports.try_recv(), Ok(lost));
        assert!(worker.running.is_empty());
        tree.stop().await;
    });
}

fn anonymous_tls() -> Arc<ClientConfig> {
    anonymous_config(None).expect("a configuration")
}
