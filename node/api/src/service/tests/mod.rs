//! The services as clients see them: over a real socket, with a store that commits at once.

mod access;
mod advisor;
mod calls;
mod certificates;
mod diagnostics;
mod dispatcher;
mod failures;
mod frames;
mod health;
mod limits;
mod log_broker;
mod members;
mod port;
mod projects;
mod proxy;
mod updates;
mod watch;

use std::{cell::Cell, path::PathBuf, rc::Rc, sync::Arc, time::Duration};

use actix::{Actor, Context, Handler, MessageResult};
use actors_runtime::{
    environment::testing::environment,
    supervised,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_security::{access::logic::ApiListener, ca::logic::Subject};
use actors_sessions::{dispatcher::DispatcherHandle, log_broker::LogBrokerHandle};
use actors_state::{
    raft::{
        self, AddMember, GetStatus, GroupMember, LogPage, MemberAdded, MemberRemoval,
        MemberRemoved, MembershipError, NotLeader, ProcessMessage, ReadCommitted, ReadIndex,
        RemoveMember,
    },
    store::{self, Store, View},
};
use futures_util::FutureExt;
use hyper_util::rt::TokioIo;
use node_transport::{
    identity::Credentials,
    remote::MemberAddresses,
    socket::{ControlClients, ControlSocket},
};
use protocol::wire::{NodeRole, control_client::ControlClient};
use tokio::{
    net::UnixStream,
    sync::oneshot,
    task::{JoinHandle, LocalSet},
};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint, Error},
};
use tower::service_fn;

use super::{
    Access, ApiLayer, CaService, Control, Diagnostics, Dispatcher, LogBroker, Membership,
    RaftReader, Services, ShutdownSignal, Watch, serve_socket,
};

/// A raft actor with one voter, which may lead.
struct Raft {
    leads: Rc<Cell<bool>>,
}

impl Actor for Raft {
    type Context = Context<Self>;
}

supervised!(Raft, mailbox = 16);

impl Handler<ReadIndex> for Raft {
    type Result = Result<u64, NotLeader>;

    fn handle(&mut self, _: ReadIndex, _: &mut Context<Self>) -> Self::Result {
        if self.leads.get() { Ok(0) } else { Err(NotLeader) }
    }
}

impl Handler<GetStatus> for Raft {
    type Result = Option<raft::Status>;

    fn handle(&mut self, _: GetStatus, _: &mut Context<Self>) -> Self::Result {
        Some(raft::Status {
            raft_id: 7,
            term: 1,
            leader: self.leads.get().then_some(7),
            committed: 0,
            applied: 0,
            last: 0,
            learners: Vec::new(),
            membership_index: 1,
            removed: Vec::new(),
            voters: vec![7],
            members: vec![member(7, "n1"), member(8, "learner")],
            reachable: Vec::new(),
        })
    }
}

impl Handler<ReadCommitted> for Raft {
    type Result = MessageResult<ReadCommitted>;

    fn handle(&mut self, _: ReadCommitted, _: &mut Context<Self>) -> Self::Result {
        MessageResult(LogPage { first_index: 1, entries: Vec::new() })
    }
}

impl Handler<ProcessMessage> for Raft {
    type Result = Result<(), MemberRemoved>;

    fn handle(&mut self, _: ProcessMessage, _: &mut Context<Self>) -> Self::Result {
        Ok(())
    }
}

impl Handler<AddMember> for Raft {
    type Result = Result<MemberAdded, MembershipError>;

    fn handle(&mut self, _: AddMember, _: &mut Context<Self>) -> Self::Result {
        Err(MembershipError::NotLeader)
    }
}

impl Handler<RemoveMember> for Raft {
    type Result = Result<MemberRemoval, MembershipError>;

    fn handle(&mut self, _: RemoveMember, _: &mut Context<Self>) -> Self::Result {
        Err(MembershipError::UnknownMember)
    }
}

/// The layer around the services of this node.
fn front(store: &Store, listener: ApiListener) -> ApiLayer {
    let store = store.clone();
    let access = Access {
        listener,
        own: subject("n1", NodeRole::Manager),
        view: Arc::new(move || store.view()),
        clock: environment().clock,
    };
    ApiLayer::new(access, None)
}

/// The subject of a certificate of this cluster.
fn subject(node_id: &str, role: NodeRole) -> Subject {
    Subject { node_id: node_id.into(), role, cluster_id: "c".into() }
}

fn member(raft_id: u64, node_id: &str) -> GroupMember {
    GroupMember { raft_id, node_id: node_id.to_owned(), address: "10.0.0.1:4242".to_owned() }
}

/// The control socket of a daemon, with a client.
struct World {
    folder: tempfile::TempDir,
    leads: Rc<Cell<bool>>,
    store: Store,
    leadership: RaftReader,
    log_broker: LogBrokerHandle,
    services: Services,
    channel: Channel,
    stop: Option<oneshot::Sender<()>>,
    server: JoinHandle<Result<(), Error>>,
}

impl World {
    async fn new(tree: &Tree, registry: ActorRegistry, store: Store) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        store::testing::wait_for_leader(&store).await;
        let leads = Rc::new(Cell::new(true));
        let raft = tree.child("raft-status", {
            let leads = leads.clone();
            move |_| Raft { leads: leads.clone() }
        });
        let leadership =
            RaftReader { store: store.clone(), reads: raft.recipient(), status: raft.recipient() };
        let (stop, stopped) = oneshot::channel::<()>();
        let end: ShutdownSignal = stopped.map(drop).boxed().shared();
        let (directory, log_broker) = (MemberAddresses::default(), LogBrokerHandle::default());
        let credentials = credentials();
        let tls = credentials.client_config().expect("a configuration");
        let services = Services {
            control: Control::new(leadership.clone(), environment().clock),
            certificates: CaService::new(leadership.clone(), "n1".into(), end.clone()),
            watch: Watch::new(store.clone(), raft.recipient(), end.clone()),
            diagnostics: Diagnostics::new(registry),
            monitor: super::MonitorService::new(
                leadership.clone(),
                Default::default(),
                Default::default(),
            ),
            raft: super::Raft::new(directory.clone(), raft.recipient()),
            membership: Membership::new(
                store.clone(),
                directory.clone(),
                tls,
                raft.recipient(),
                raft.recipient(),
            ),
            dispatcher: Dispatcher::new(
                DispatcherHandle::default(),
                "n1".into(),
                directory.clone(),
                end.clone(),
            ),
            log_broker: LogBroker::new(log_broker.clone(), end.clone()),
            networks: super::NetworkService::new(Default::default(), end.clone()),
            ingress: super::IngressService::new(Default::default(), end.clone()),
            exec: super::ExecService::new(Default::default(), end.clone()),
            leadership: leadership.clone(),
            backup_storage: None,
        };
        let path = folder.path().join("s");
        let socket = ControlSocket::bind(&path).await.expect("the path is free");
        let tls = credentials.control_config().expect("a configuration");
        let front = front(&store, ApiListener::Socket);
        let clients = ControlClients::default();
        let calls = front.around(services.socket_routes());
        let serving = serve_socket(socket, tls, clients, calls, end);
        #[expect(clippy::disallowed_methods, reason = "a test has no supervision tree")]
        let server = tokio::spawn(serving);
        let channel = dial(path).await;
        let stop = Some(stop);
        Self { folder, leads, store, leadership, log_broker, services, channel, stop, server }
    }

    fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel.clone())
    }

    /// Stops the server and waits until it has ended.
    async fn stop(&mut self) {
        drop(self.stop.take());
        (&mut self.server).await.expect("it does not panic").expect("it serves");
    }
}

/// Runs a test with a store that starts with `view`.
fn run(view: &View, test: impl AsyncFnOnce(&mut World)) {
    run_on(|tree| store::testing::start(tree, view.clone()), test);
}

fn run_on(start: impl FnOnce(&Tree) -> Store, test: impl AsyncFnOnce(&mut World)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let registry = ActorRegistry::default();
        let tree = Tree::root("manager", budget, registry.clone(), |_| {});
        let store = start(&tree);
        let mut world = World::new(&tree, registry, store).await;
        // The store leads once its actors have run.
        world.store.transact(|_| Ok::<_, store::Error>(())).await.ok();
        test(&mut world).await;
        tree.stop().await;
    });
}

fn credentials() -> Arc<Credentials> {
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec!["swarm-manager".to_owned()]).expect("a name");
    let certificate = params.self_signed(&key).expect("a certificate");
    let chain = [certificate.der().clone()];
    Credentials::new(&chain, &key.into(), &chain).expect("credentials")
}

async fn dial(path: PathBuf) -> Channel {
    let connector = service_fn(move |_| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://socket").connect_with_connector(connector).await.expect("open")
}

#[track_caller]
fn check<T>(outcome: Result<T, Status>, code: Code, text: &str) {
    let status = outcome.err().expect("it is refused");
    assert_eq!((status.code(), status.message()), (code, text));
}
