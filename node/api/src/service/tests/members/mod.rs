//! Other managers at the port of this one: over TLS, each with its own certificate, and with a raft
//! actor whose answers the test sets.

mod changes;
mod messages;

use std::{future::pending, sync::Arc, time::Duration};

use actix::{Actor, Context, Handler};
use actors_runtime::{
    environment::Clock,
    supervised,
    supervision::{ActorRegistry, Recipient, RestartBudget, Tree},
};
use actors_security::{access::logic::ApiListener, ca::logic::Subject};
use actors_state::{
    raft::{
        AddMember, DeliveryReport, MemberAdded, MemberRemoval, MemberRemoved, MembershipError,
        ProcessMessage, RemoveMember,
    },
    store::{Transaction, View},
};
use futures_util::FutureExt;
use node_os::clock::SystemClock;
use node_transport::{
    identity::{Authority, Credentials, certificates},
    remote::{ExpectedPeer, MemberAddresses, PeerConnections, RemoteListener, dial},
};
use prost_types::Timestamp;
use protocol::{
    objects,
    raftpb::Message,
    wire::{self, NodeRole},
};
use rcgen::KeyPair;
use tokio::{sync::mpsc, time::timeout};
use tonic::transport::Channel;

use super::{check, member, subject};
use crate::service::{self, Access, ApiLayer, Membership, Services, serve_port};

/// The answers of the raft actor.
#[derive(Clone)]
struct Answers {
    receives: Result<(), MemberRemoved>,
    joins: Result<MemberAdded, MembershipError>,
    removes: Result<MemberRemoval, MembershipError>,
}

impl Default for Answers {
    fn default() -> Self {
        Self {
            receives: Ok(()),
            joins: Err(MembershipError::NotLeader),
            removes: Err(MembershipError::UnknownMember),
        }
    }
}

/// A message that the raft actor has received.
#[derive(Debug, PartialEq)]
enum Heard {
    Message(Box<Message>),
    Join { node_id: String, address: String, learns: bool },
    Remove(u64),
    Report(DeliveryReport),
}

/// Replaces the raft actors of this manager and of its callers.
struct Peer {
    answers: Answers,
    hear: mpsc::UnboundedSender<Heard>,
}

impl Actor for Peer {
    type Context = Context<Self>;
}

supervised!(Peer, mailbox = 16);

impl Handler<ProcessMessage> for Peer {
    type Result = Result<(), MemberRemoved>;

    fn handle(
        &mut self,
        ProcessMessage(message): ProcessMessage,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.hear.send(Heard::Message(message.into())).ok();
        self.answers.receives
    }
}

impl Handler<AddMember> for Peer {
    type Result = Result<MemberAdded, MembershipError>;

    fn handle(&mut self, join: AddMember, _: &mut Context<Self>) -> Self::Result {
        let AddMember { node_id, address, as_learner: learns } = join;
        self.hear.send(Heard::Join { node_id, address, learns }).ok();
        self.answers.joins.clone()
    }
}

impl Handler<RemoveMember> for Peer {
    type Result = Result<MemberRemoval, MembershipError>;

    fn handle(
        &mut self,
        RemoveMember { raft_id }: RemoveMember,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.hear.send(Heard::Remove(raft_id)).ok();
        self.answers.removes
    }
}

impl Handler<DeliveryReport> for Peer {
    type Result = ();

    fn handle(&mut self, report: DeliveryReport, _: &mut Context<Self>) {
        self.hear.send(Heard::Report(report)).ok();
    }
}

/// The port of manager `n1`, which is member 1; `n2` is member 2.
struct World {
    root: Authority,
    address: String,
    directory: MemberAddresses,
    /// Receives the delivery reports of another manager's transport.
    reports: Recipient<DeliveryReport>,
    heard: mpsc::UnboundedReceiver<Heard>,
}

/// Runs a test at the port of a manager.
fn run(answers: &Answers, test: impl AsyncFnOnce(&mut World)) {
    run_as(Services::remote_routes, answers, test);
}

/// Runs a test at a port that serves only `routes`.
fn run_as(
    routes: impl FnOnce(&Services) -> tonic::service::Routes,
    answers: &Answers,
    test: impl AsyncFnOnce(&mut World),
) {
    super::run(&view(), async |manager| {
        let (hear, heard) = mpsc::unbounded_channel();
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("members", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let answers = answers.clone();
        let peer =
            tree.child("peer", move |_| Peer { answers: answers.clone(), hear: hear.clone() });
        let key = KeyPair::generate().expect("a key");
        let root = Authority::establish(key, &SystemClock.now()).expect("a root");
        let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        let directory = MemberAddresses::default();
        directory.group().set_for_test(1, Some(1), vec![member(1, "n1"), member(2, "n2")]);
        let reports = peer.recipient();
        let address = port.address().to_string();
        let mut world = World { root, address, directory, reports, heard };
        let own = world.node("n1");
        let (store, directory) = (manager.store.clone(), world.directory.clone());
        let membership = Membership::new(
            store.clone(),
            directory.clone(),
            own.client_config().expect("a configuration"),
            peer.recipient(),
            peer.recipient(),
        );
        let raft = service::Raft::new(directory, peer.recipient());
        let services = Services { raft, membership, ..manager.services.clone() };
        let access = Access {
            listener: ApiListener::Network,
            own: subject("n1", NodeRole::Manager),
            view: Arc::new(move || store.view()),
            clock: Arc::new(SystemClock),
        };
        let serving = serve_port(
            port,
            own.remote_config().expect("a configuration"),
            PeerConnections::default(),
            ApiLayer::new(access, None),
            routes(&services),
            pending().boxed().shared(),
        );
        tokio::select! {
            biased;
            tested = timeout(Duration::from_secs(60), test(&mut world)) => {
                tested.expect("it does not wait for ever");
            }
            _ = serving => panic!("it serves"),
        }
        tree.stop().await;
    });
}

/// A cluster with three managers, one that is being demoted, and a node that was removed.
fn view() -> View {
    let annotations = wire::Annotations { name: "default".to_owned(), ..Default::default() };
    let gone = [("gone".to_owned(), wire::BlacklistedCertificate::default())];
    let cluster = wire::Cluster {
        id: "c".to_owned(),
        spec: Some(wire::ClusterSpec { annotations: Some(annotations), ..Default::default() }),
        blacklisted_certificates: gone.into(),
        ..Default::default()
    };
    let mut tx = Transaction::begin(&View::default());
    tx.create(objects::Cluster::from(cluster)).expect("created");
    for (id, desired) in [
        ("n1", NodeRole::Manager),
        ("n2", NodeRole::Manager),
        ("newcomer", NodeRole::Manager),
        ("demoted", NodeRole::Worker),
    ] {
        let spec = wire::NodeSpec { desired_role: desired.into(), ..Default::default() };
        let role = NodeRole::Manager.into();
        let node = wire::Node { id: id.to_owned(), spec: Some(spec), role, ..Default::default() };
        tx.create(objects::Node::from(node)).expect("created");
    }
    tx.seal(1, Timestamp::default()).view
}

impl World {
    /// Returns the credentials of a manager.
    fn node(&self, node_id: &str) -> Arc<Credentials> {
        self.named(&subject(node_id, NodeRole::Manager))
    }

    /// Issues credentials for `subject`.
    fn named(&self, subject: &Subject) -> Arc<Credentials> {
        let key = KeyPair::generate().expect("a key");
        let expiry = Duration::from_secs(60 * 60);
        let issued = self.root.issue(&key, subject, expiry, &SystemClock.now()).expect("issued");
        let chain = certificates(issued.as_bytes()).expect("a certificate");
        let roots = certificates(self.root.certificate_pem.as_bytes()).expect("a root");
        Credentials::new(&chain, &key.into(), &roots).expect("credentials")
    }

    /// Connects to the port with the credentials of `caller`.
    async fn called_by(&self, caller: &Arc<Credentials>) -> Channel {
        let tls = caller.client_config().expect("a configuration");
        dial(&self.address, ExpectedPeer::Manager, tls).await.expect("it listens").channel
    }

    /// Returns the next `count` messages that the raft actor receives.
    async fn hears(&mut self, count: usize) -> Vec<Heard> {
        let mut all = Vec::new();
        while all.len() < count {
            all.push(self.heard.recv().await.expect("raft lives"));
        }
        all
    }

    #[track_caller]
    fn hears_nothing(&mut self) {
        assert_eq!(self.heard.try_recv().ok(), None);
    }
}
