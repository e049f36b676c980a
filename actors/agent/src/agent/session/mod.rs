//! The session: registers this node with a manager, keeps the session valid, and opens a new one
//! when any part of it fails. `logic.rs` decides when to do what.

mod execs;
mod handle;
mod logic;
#[cfg(test)]
mod tests;
mod updates;

use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, fut::wrap_future};
use actors_runtime::{supervised, supervision::Incarnation};
use futures_util::{FutureExt, StreamExt, future::join};
use protocol::wire;
use rand::{RngExt, rngs::StdRng};
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{
    AgentContext, ApplyAssignments, AwaitRestored, Registered, RemoveTasks,
    abort_on_drop::AbortOnDrop,
    heartbeats::{RESPONSE_TIMEOUT, send_heartbeats},
    logs::follow_subscriptions,
    networks::follow_networks,
    routes::{follow_routes, wake_requested_services},
    traits::{Manager, ManagerError, ManagerStream, SessionUpdate},
    volumes::VolumePublisher,
};

pub use handle::AgentHandle;
use logic::{Command, SessionEvent, SessionMachine};
use updates::SeenUpdates;

/// The interval at which the node description is compared.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(20);

/// The interval until the executor has first described the node, which gets hardly any task before that.
const FIRST_DESCRIBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Session {
    shared: Rc<AgentContext>,
    random: StdRng,
    sessions: SessionMachine,
    seen_updates: SeenUpdates,
    /// What the node reports about its certificate. Values that were read are marked as seen.
    tls_info: watch::Receiver<wire::NodeTlsInfo>,
    /// The same for the error of its disk.
    disk_error: watch::Receiver<Option<String>>,
    /// The number of the current session. Messages about earlier sessions are ignored.
    session_number: u64,
    /// The current step before a session is open: a delay, the node description, or the
    /// registration.
    preparing: Option<AbortOnDrop>,
    /// Whether the executor has described the node at least once.
    is_described: bool,
    open: Option<ActiveSession>,
    /// Serves exec sessions, by the number of the session that has accepted them. Dropping one kills its commands.
    execs: BTreeMap<u64, AbortOnDrop>,
}

supervised!(Session, mailbox = 64);

/// A session with one manager. Dropping it ends all its parts.
struct ActiveSession {
    manager: Arc<dyn Manager>,
    /// Reads session messages.
    receiving: Option<AbortOnDrop>,
    /// Sends heartbeats.
    heartbeats: Option<AbortOnDrop>,
    /// Reads assignments, or waits until the agent has applied them.
    assigning: Option<AbortOnDrop>,
    assignments: Option<ManagerStream<wire::AssignmentsMessage>>,
    /// Waits for the next comparison of the node description, or requests the description.
    describing: Option<AbortOnDrop>,
    /// Reads log subscriptions, and ends them when it is dropped.
    subscribing: Option<AbortOnDrop>,
    /// Ends the offers of exec sessions when it is dropped.
    accepting_execs: Option<oneshot::Sender<()>>,
    /// Reads the routes of published ports.
    routing: Option<AbortOnDrop>,
    /// Reads the overlay networks, and sends reports about them.
    networking: Option<AbortOnDrop>,
    /// Publishes and unpublishes cluster volumes.
    publishing: Option<AbortOnDrop>,
}

impl Session {
    pub(super) fn new(shared: Rc<AgentContext>, incarnation: Incarnation) -> Self {
        let random = shared.environment.entropy.fork("agent/session", incarnation.0);
        let tls_info = shared.dependencies.tls_info.clone();
        Self {
            tls_info,
            disk_error: shared.disk_error.subscribe(),
            shared,
            random,
            sessions: SessionMachine::new(),
            seen_updates: SeenUpdates::default(),
            session_number: 0,
            preparing: None,
            is_described: false,
            open: None,
            execs: BTreeMap::new(),
        }
    }
}

/// A session has been opened.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub(super) struct SessionOpened {
    /// The manager that receives the statuses.
    pub(super) manager: Arc<dyn Manager>,
    /// The session ID.
    pub(super) id: String,
    /// The number of the session on this node.
    pub(super) session_number: u64,
}

/// The session has ended.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct SessionClosed;

/// Opens a new session, because an actor of this node has lost data of the current one.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct ReopenSession;

/// A status could not be sent over a session.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct SessionFailed {
    /// The number of the session.
    pub(super) session_number: u64,
}

impl Actor for Session {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.await_resumption(ctx);
    }
}

impl Handler<ReopenSession> for Session {
    type Result = ();

    fn handle(&mut self, _: ReopenSession, ctx: &mut Self::Context) {
        self.step(SessionEvent::Failed, ctx);
    }
}

impl Handler<SessionFailed> for Session {
    type Result = ();

    fn handle(&mut self, SessionFailed { session_number }: SessionFailed, ctx: &mut Self::Context) {
        if session_number == self.session_number {
            self.step(SessionEvent::Failed, ctx);
        }
    }
}

impl Session {
    /// Restored tasks continue before the agent connects to a manager.
    fn await_resumption(&mut self, ctx: &mut Context<Self>) {
        let resumed = self.shared.peers().agent.send(AwaitRestored);
        self.preparing =
            Some(AbortOnDrop::spawn(ctx, resumed, |session, resumed, ctx| match resumed {
                Ok(()) => session.step(SessionEvent::Begin, ctx),
                // The agent failed while it restored its tasks. Its next incarnation tries again.
                Err(_) => session.await_resumption(ctx),
            }));
    }

    fn step(&mut self, input: SessionEvent, ctx: &mut Context<Self>) {
        let mut commands = VecDeque::from(self.sessions.step(input));
        while let Some(command) = commands.pop_front() {
            self.perform(command, ctx);
        }
    }

    fn fail(&mut self, error: &dyn std::fmt::Display, ctx: &mut Context<Self>) {
        tracing::info!(%error, "dispatcher session failed");
        self.step(SessionEvent::Failed, ctx);
    }

    fn perform(&mut self, command: Command, ctx: &mut Context<Self>) {
        match command {
            Command::Describe => {
                let described = self.describe();
                self.preparing = Some(AbortOnDrop::spawn(ctx, described, Self::described));
            }
            Command::DescribeLater => self.describe_later(ctx),
            Command::Open(request) => self.begin_open(*request, ctx),
            Command::Register(id) => self.register(id, ctx),
            Command::SendHeartbeats(id) => self.start_heartbeats(id, ctx),
            Command::OpenAssignments(session_id) => {
                let open = self.active();
                let request = wire::AssignmentsRequest { session_id };
                open.assignments = Some(open.manager.assignments(request));
                // If the agent is still applying a message, reading continues after that.
                if open.assigning.is_none() {
                    self.read_assignments(ctx);
                }
            }
            Command::FollowLogs => {
                let publisher = self.shared.peers().logs.clone();
                let followed = follow_subscriptions(self.active().manager.clone(), publisher);
                let work = AbortOnDrop::spawn(ctx, followed, |_: &mut Self, (), _| {});
                self.active().subscribing = Some(work);
            }
            Command::FollowExecs => self.serve_execs(ctx),
            Command::FollowRoutes => self.read_routes(ctx),
            Command::FollowNetworks => self.read_networks(ctx),
            Command::Apply(message) => self.apply(message, ctx),
            Command::Close => {
                self.execs.clear();
                self.close(ctx);
            }
            Command::Release => {
                self.active().manager.release();
                self.close(ctx);
            }
            Command::BeginAfter(bound) => {
                let wait = sleep(self.random.random_range(Duration::ZERO..bound));
                self.preparing =
                    Some(AbortOnDrop::spawn(ctx, wait, |session: &mut Self, (), ctx| {
                        session.step(SessionEvent::Begin, ctx);
                    }));
            }
            Command::RemoveTasks => {
                // If the agent fails meanwhile, its next incarnation requests a new session.
                let sent = self.shared.peers().agent.send(RemoveTasks);
                ctx.spawn(wrap_future::<_, Self>(sent).map(|_, _, _| ()));
            }
            Command::ReportDuplicate(error) => {
                self.shared.dependencies.managers.apply_update(SessionUpdate::Duplicate(error));
            }
        }
    }

    fn active(&mut self) -> &mut ActiveSession {
        self.open.as_mut().expect("only an open session asks for this")
    }

    fn describe_later(&mut self, ctx: &mut Context<Self>) {
        let (mut tls_info, mut disk) = (self.tls_info.clone(), self.disk_error.clone());
        let outdated = self.shared.dependencies.executor.description_changed();
        let interval = if self.is_described { DESCRIBE_INTERVAL } else { FIRST_DESCRIBE_INTERVAL };
        let later = async move {
            tokio::select! {
                biased;
                Ok(()) = tls_info.changed() => {}
                Ok(()) = disk.changed() => {}
                () = outdated => {}
                () = sleep(interval) => {}
            }
        };
        let work = AbortOnDrop::spawn(ctx, later, |session: &mut Self, (), ctx| {
            let described = session.describe();
            let work = AbortOnDrop::spawn(ctx, described, Self::described);
            session.active().describing = Some(work);
        });
        self.active().describing = Some(work);
    }

    fn describe(&mut self) -> impl Future<Output = Option<Box<wire::NodeDescription>>> + use<> {
        let executor = self.shared.dependencies.executor.clone();
        let tls_info = Some(self.tls_info.borrow_and_update().clone());
        let disk_error = self.disk_error.borrow_and_update().clone();
        async move {
            match timeout(RESPONSE_TIMEOUT, executor.describe()).await {
                Ok(Ok(mut description)) => {
                    if let Some(error) = disk_error {
                        description.set_disk_error(error);
                    }
                    Some(Box::new(wire::NodeDescription { tls_info, ..description }))
                }
                Ok(Err(error)) => {
                    tracing::warn!(%error, "executor cannot describe this node");
                    None
                }
                Err(_) => None,
            }
        }
    }

    fn described(&mut self, found: Option<Box<wire::NodeDescription>>, ctx: &mut Context<Self>) {
        self.is_described |= found.is_some();

        let is_outdated = self.open.as_ref().is_some_and(|open| open.manager.has_old_certificate());
        let input = if is_outdated {
            SessionEvent::CertificateReplaced(found)
        } else {
            SessionEvent::Described(found)
        };
        self.step(input, ctx);
    }

    fn begin_open(&mut self, mut request: wire::SessionRequest, ctx: &mut Context<Self>) {
        request.seen_log_index = self.shared.dependencies.database.seen_log_index();

        let chosen = self.shared.dependencies.managers.select();
        let opened = async move {
            let opened = timeout(RESPONSE_TIMEOUT, async move {
                let manager = chosen.await?;
                let mut messages = manager.session(request);
                let first = next(&mut messages).await?;
                Ok((manager, messages, first))
            });
            let timed_out = || ManagerError::Failed("session initiation timed out".to_owned());
            opened.await.unwrap_or_else(|_| Err(timed_out()))
        };
        self.preparing =
            Some(AbortOnDrop::spawn(ctx, opened, |session: &mut Self, opened, ctx| match opened {
                Ok((manager, messages, first)) => {
                    session.preparing = None;
                    session.session_number += 1;
                    session.open = Some(ActiveSession {
                        manager,
                        receiving: None,
                        heartbeats: None,
                        assigning: None,
                        assignments: None,
                        describing: None,
                        subscribing: None,
                        accepting_execs: None,
                        routing: None,
                        networking: None,
                        publishing: None,
                    });
                    session.receive(messages, ctx);
                    let id = session.handle_message(first);
                    session.step(SessionEvent::Received(id), ctx);
                }
                Err(error) => session.refused(error, ctx),
            }));
    }

    /// Handles a failed registration. Most errors are temporary; a removal and a duplicate are
    /// final.
    fn refused(&mut self, error: ManagerError, ctx: &mut Context<Self>) {
        match error {
            ManagerError::Removed(error) => {
                tracing::warn!(error, "node was removed from the cluster, stopping its tasks");
                self.step(SessionEvent::Removed, ctx);
            }
            ManagerError::Duplicate(error) => {
                tracing::error!(error, "node identity is in use on another machine");
                self.step(SessionEvent::Duplicate(error), ctx);
            }
            ManagerError::Refused(_) | ManagerError::Failed(_) => self.fail(&error, ctx),
        }
    }

    /// Reads session messages, one after the other.
    fn receive(
        &mut self,
        mut messages: ManagerStream<wire::SessionMessage>,
        ctx: &mut Context<Self>,
    ) {
        let received = async move {
            let message = next(&mut messages).await;
            (message, messages)
        };
        let work =
            AbortOnDrop::spawn(ctx, received, |session: &mut Self, (message, messages), ctx| {
                match message {
                    Ok(message) => {
                        session.receive(messages, ctx);
                        let id = session.handle_message(message);
                        session.step(SessionEvent::Received(id), ctx);
                    }
                    Err(error) => session.fail(&error, ctx),
                }
            });
        self.active().receiving = Some(work);
    }

    fn register(&mut self, id: String, ctx: &mut Context<Self>) {
        let session_number = self.session_number;
        let manager = self.active().manager.clone();
        if let Some(storage) = self.shared.dependencies.facilities.storage.clone() {
            let (shared, manager, session_id) = (self.shared.clone(), manager.clone(), id.clone());
            let published = VolumePublisher { shared, storage, manager, session_id }.run();
            let work = AbortOnDrop::spawn(ctx, published, |_: &mut Self, (), _| {});
            self.active().publishing = Some(work);
        }
        let peers = self.shared.peers();
        let connected = peers.reporter.send(SessionOpened { manager, id, session_number });
        let registered = peers.agent.send(Registered);
        tracing::info!("registered with dispatcher");
        // If one of them fails meanwhile, its next incarnation requests a new session.
        ctx.spawn(wrap_future::<_, Self>(async move {
            connected.await.ok();
            registered.await.ok();
        }));
    }

    fn close(&mut self, ctx: &mut Context<Self>) {
        self.preparing = None;
        if self.open.take().is_some() {
            let sent = self.shared.peers().reporter.send(SessionClosed);
            ctx.spawn(wrap_future::<_, Self>(sent).map(|_, _, _| ()));
        }
    }

    fn start_heartbeats(&mut self, id: String, ctx: &mut Context<Self>) {
        let managers = self.shared.dependencies.managers.clone();
        let manager = self.active().manager.clone();
        let heartbeats =
            managers.run_heartbeats(Box::new(move || send_heartbeats(manager, id).boxed_local()));
        let work = AbortOnDrop::spawn(ctx, heartbeats, |session: &mut Self, error, ctx| {
            session.fail(&error, ctx);
        });
        self.active().heartbeats = Some(work);
    }

    /// Passes the updates of a session message to the manager selector, and returns the session
    /// ID.
    fn handle_message(&mut self, message: wire::SessionMessage) -> String {
        let id = message.session_id.clone();
        for update in self.seen_updates.changed(message) {
            self.shared.dependencies.managers.apply_update(update);
        }
        id
    }

    /// Starts to receive the routes of published ports and of HTTP for this session. Also asks the manager to
    /// wake the services that are scaled to zero when requests for them arrive.
    fn read_routes(&mut self, ctx: &mut Context<Self>) {
        let facilities = &self.shared.dependencies.facilities;
        let Some((table, callers)) = facilities.ingress.clone() else { return };
        let proxy = facilities.proxy.clone();
        let manager = self.active().manager.clone();

        let followed = async move {
            let routes = follow_routes(|| manager.listen_routes(), table, callers, proxy.table);
            let demand = wake_requested_services(&*manager, proxy.status.subscribe());
            join(routes, demand).await;
        };
        self.active().routing = Some(AbortOnDrop::spawn(ctx, followed, |_: &mut Self, (), _| {}));
    }

    fn read_networks(&mut self, ctx: &mut Context<Self>) {
        let Some(channels) = self.shared.dependencies.facilities.networks.clone() else { return };
        let manager = self.active().manager.clone();
        let followed = follow_networks(move |reports| manager.listen_networks(reports), channels);
        let work = AbortOnDrop::spawn(ctx, followed, |_: &mut Self, (), _| {});
        self.active().networking = Some(work);
    }

    fn read_assignments(&mut self, ctx: &mut Context<Self>) {
        let Some(mut assignments) = self.active().assignments.take() else { return };
        let read = async move {
            let message = next(&mut assignments).await;
            (message, assignments)
        };
        let work =
            AbortOnDrop::spawn(ctx, read, |session: &mut Self, (message, assignments), ctx| {
                let open = session.active();
                open.assigning = None;
                open.assignments = Some(assignments);
                match message {
                    Ok(message) => session.step(SessionEvent::Assigned(message), ctx),
                    Err(error) => session.fail(&error, ctx),
                }
            });
        self.active().assigning = Some(work);
    }

    /// Passes assignments to the agent. The next message is read when the agent has applied them.
    fn apply(&mut self, message: wire::AssignmentsMessage, ctx: &mut Context<Self>) {
        let applied = self.shared.peers().agent.send(ApplyAssignments(message));
        let work = AbortOnDrop::spawn(ctx, applied, |session: &mut Self, applied, ctx| {
            session.active().assigning = None;
            match applied {
                Ok(()) => session.read_assignments(ctx),
                Err(error) => session.fail(&error, ctx),
            }
        });
        self.active().assigning = Some(work);
    }
}

/// Returns the next message. The end of a stream is an error too, because a healthy manager never
/// ends one.
async fn next<T>(messages: &mut ManagerStream<T>) -> Result<T, ManagerError> {
    let ended = || Err(ManagerError::Failed("the manager ended the stream".to_owned()));
    messages.next().await.unwrap_or_else(ended)
}
