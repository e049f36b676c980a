//! A fake manager on its own thread, whose responses a test controls.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use protocol::wire::{
    self, AssignmentsMessage, AssignmentsRequest, HeartbeatRequest, HeartbeatResponse,
    ListenSubscriptionsRequest, PublishLogsMessage, PublishLogsResponse, SessionMessage,
    SessionRequest, SubscriptionMessage, TasksMessage, TasksRequest, UpdateTaskStatusRequest,
    UpdateTaskStatusResponse, UpdateVolumeStatusRequest, UpdateVolumeStatusResponse,
    assignment::Item, assignments_message::Type, dispatcher_server, log_broker_server,
};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status, Streaming, transport::Server};

use crate::{
    identity::Credentials,
    remote::{PeerConnections, RemoteListener},
};

/// A fake manager. It stops when it is dropped.
pub(super) struct Fake {
    pub(super) address: String,
    state: Arc<State>,
    end: ArcSwap<Option<oneshot::Sender<()>>>,
}

#[derive(Default)]
struct State {
    managers: ArcSwap<Vec<wire::WeightedPeer>>,
    sessions: ArcSwap<Vec<String>>,
    heartbeats: AtomicUsize,
    /// How much data each of the continuous assignments has; 0 if there are none.
    flood_bytes: AtomicUsize,
    flooded: AtomicUsize,
    knows_lists_only: AtomicBool,
    /// The error that it returns for new sessions.
    refusal: ArcSwapOption<Status>,
    /// A log subscription. Without one, the manager does not implement them.
    subscription: ArcSwapOption<SubscriptionMessage>,
    published: ArcSwap<Vec<PublishLogsMessage>>,
}

impl Fake {
    pub(super) fn start(credentials: &Arc<Credentials>) -> Self {
        let state = Arc::<State>::default();
        let (stop, stopped) = oneshot::channel::<()>();
        let (give, given) = std::sync::mpsc::channel();
        let (tls, service) = (credentials.remote_config().expect("a configuration"), state.clone());
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
                give.send(port.address().to_string()).expect("the receiver waits");
                let logs = log_broker_server::LogBrokerServer::new(Service(service.clone()));
                let service = dispatcher_server::DispatcherServer::new(Service(service));
                let incoming = port.incoming(tls, PeerConnections::default());
                let services = Server::builder().add_service(service).add_service(logs);
                let serving = services.serve_with_incoming(incoming);
                // Dropping the server closes all connections at once.
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    _ = serving => {}
                }
            });
        });
        let address = given.recv().expect("it listens");
        Self { address, state, end: ArcSwap::from_pointee(Some(stop)) }
    }

    /// Lists these managers in its session messages.
    pub(super) fn names(&self, managers: &[(&str, &Self)]) {
        let managers = managers.iter().map(|(id, fake)| wire::WeightedPeer {
            peer: Some(wire::Peer { node_id: (*id).to_owned(), addr: fake.address.clone() }),
            weight: 10,
        });
        self.state.managers.store(Arc::new(managers.collect()));
    }

    /// Sends assignments continuously, each with this much data.
    pub(super) fn floods(&self, bytes: usize) {
        self.state.flood_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Implements only `Tasks`, as old managers do: sends a list of two tasks, then one of one task.
    pub(super) fn knows_lists_only(&self) {
        self.state.knows_lists_only.store(true, Ordering::Relaxed);
    }

    /// Refuses new sessions with this error.
    pub(super) fn refuses(&self, status: Status) {
        self.state.refusal.store(Some(Arc::new(status)));
    }

    /// Sends a log subscription.
    pub(super) fn subscribe(&self, message: SubscriptionMessage) {
        self.state.subscription.store(Some(Arc::new(message)));
    }

    /// The messages of the last call that published logs.
    pub(super) fn published(&self) -> Vec<PublishLogsMessage> {
        self.state.published.load().to_vec()
    }

    /// Stops and closes all connections.
    pub(super) fn stop(&self) {
        self.end.store(Arc::new(None));
    }

    /// Returns the session ID of each registration.
    pub(super) fn sessions(&self) -> Vec<String> {
        self.state.sessions.load().to_vec()
    }

    pub(super) fn heartbeats(&self) -> usize {
        self.state.heartbeats.load(Ordering::Relaxed)
    }

    pub(super) fn flooded(&self) -> usize {
        self.state.flooded.load(Ordering::Relaxed)
    }
}

struct Service(Arc<State>);

type Stream<T> = BoxStream<'static, Result<T, Status>>;

#[tonic::async_trait]
impl log_broker_server::LogBroker for Service {
    type ListenSubscriptionsStream = Stream<SubscriptionMessage>;

    /// Sends one message and ends the stream.
    async fn listen_subscriptions(
        &self,
        _: Request<ListenSubscriptionsRequest>,
    ) -> Result<Response<Self::ListenSubscriptionsStream>, Status> {
        let subscription = self.0.subscription.load_full();
        let subscription = subscription.ok_or_else(|| Status::unimplemented("unknown service"))?;
        let message = SubscriptionMessage::clone(&subscription);
        Ok(Response::new(stream::iter([Ok(message)]).boxed()))
    }

    async fn publish_logs(
        &self,
        request: Request<Streaming<PublishLogsMessage>>,
    ) -> Result<Response<PublishLogsResponse>, Status> {
        let messages = request.into_inner().try_collect().await?;
        self.0.published.store(Arc::new(messages));
        Ok(Response::new(PublishLogsResponse {}))
    }
}

#[tonic::async_trait]
impl dispatcher_server::Dispatcher for Service {
    type SessionStream = Stream<SessionMessage>;
    type AssignmentsStream = Stream<AssignmentsMessage>;
    type TasksStream = Stream<TasksMessage>;

    async fn session(
        &self,
        request: Request<SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let asked = request.into_inner().session_id;
        self.0.sessions.rcu(|sessions| {
            let mut sessions = sessions.to_vec();
            sessions.push(asked.clone());
            sessions
        });
        if let Some(refusal) = self.0.refusal.load_full() {
            return Err(Status::clone(&refusal));
        }
        let status = wire::IssuanceStatus {
            state: wire::issuance_status::State::Rotate.into(),
            ..Default::default()
        };
        let certificate = wire::Certificate { status: Some(status), ..Default::default() };
        let node = wire::Node {
            role: wire::NodeRole::Manager.into(),
            certificate: Some(certificate),
            ..Default::default()
        };
        let message = SessionMessage {
            session_id: "session".to_owned(),
            node: Some(node),
            managers: self.0.managers.load().to_vec(),
            root_ca: "the root".into(),
            ..Default::default()
        };
        let first = stream::once(async { Ok(message) });
        Ok(Response::new(first.chain(stream::pending()).boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        assert_eq!(request.into_inner().session_id, "session");
        self.0.heartbeats.fetch_add(1, Ordering::Relaxed);
        let period = Some(prost_types::Duration { seconds: 0, nanos: 100_000_000 });
        Ok(Response::new(HeartbeatResponse { period }))
    }

    async fn update_task_status(
        &self,
        _: Request<UpdateTaskStatusRequest>,
    ) -> Result<Response<UpdateTaskStatusResponse>, Status> {
        Ok(Response::new(UpdateTaskStatusResponse {}))
    }

    async fn update_volume_status(
        &self,
        _: Request<UpdateVolumeStatusRequest>,
    ) -> Result<Response<UpdateVolumeStatusResponse>, Status> {
        Err(Status::unimplemented("no volumes"))
    }

    async fn assignments(
        &self,
        _: Request<AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        if self.0.knows_lists_only.load(Ordering::Relaxed) {
            return Err(Status::unimplemented("unknown method Assignments"));
        }
        let complete = AssignmentsMessage {
            r#type: Type::Complete.into(),
            results_in: "same".to_owned(),
            ..Default::default()
        };
        let first = stream::once(async { Ok(complete) });
        let bytes = self.0.flood_bytes.load(Ordering::Relaxed);
        if bytes == 0 {
            return Ok(Response::new(first.chain(stream::pending()).boxed()));
        }
        let spec = wire::SecretSpec { data: vec![7; bytes].into(), ..Default::default() };
        let secret = wire::Secret { spec: Some(spec), ..Default::default() };
        let assignment = wire::Assignment { item: Some(Item::Secret(secret)) };
        let change = wire::AssignmentChange { assignment: Some(assignment), action: 0 };
        let message = AssignmentsMessage {
            r#type: Type::Incremental.into(),
            applies_to: "same".to_owned(),
            results_in: "same".to_owned(),
            changes: vec![change],
            ..Default::default()
        };
        let state = self.0.clone();
        let flood = stream::repeat_with(move || {
            state.flooded.fetch_add(1, Ordering::Relaxed);
            Ok(message.clone())
        });
        Ok(Response::new(first.chain(flood).boxed()))
    }

    async fn tasks(
        &self,
        request: Request<TasksRequest>,
    ) -> Result<Response<Self::TasksStream>, Status> {
        assert_eq!(request.into_inner().session_id, "session");
        let task = |id: &&str| wire::Task { id: (*id).to_owned(), ..Default::default() };
        let lists = [&["a", "b"][..], &["b"]]
            .map(|ids| Ok(TasksMessage { tasks: ids.iter().map(task).collect() }));
        Ok(Response::new(stream::iter(lists).chain(stream::pending()).boxed()))
    }
}
