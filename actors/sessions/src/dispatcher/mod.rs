//! The dispatcher serves agents: it tracks their sessions, sends them their assignments and stores the
//! statuses that they report. It runs while this manager leads.

mod deadlines;
mod delivery;
mod duplicate;
mod error;
mod handle;
mod local_selector;
mod logic;
mod lost_history;
mod network_keys;
mod node_connection;
mod session_table;
mod status_writer;
mod store_events;
#[cfg(test)]
mod tests;
mod volume_status;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use actix::{
    Actor, ActorFutureExt, Context, Handler, Message, ResponseActFuture, WrapFuture, fut::ready,
};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation},
};
use actors_state::managers::weighted_peers::weighted_peers;
use actors_state::{
    raft::GroupStatus,
    store::{Store, View},
};
use node_connection::{NodeConnection, SessionData};
use prost_types::Timestamp;
use protocol::defaults;
use protocol::{
    id::{NodeId, SessionId, TaskId},
    objects::TaskStatus,
    swarm::NodeReason,
    wire::{self, node_status::State},
};
use rand::rngs::StdRng;
use tokio::sync::{mpsc, oneshot};

pub use error::Error;
pub use handle::{DispatcherHandle, PartitionStatus};
pub use local_selector::LocalSelector;
pub use volume_status::UpdateVolumeStatus;

use logic::{
    delivery_queue::DeliveryQueue,
    duplicates::Duplicates,
    lost_history::HistoryCheck,
    network_keys::ROTATION_INTERVAL,
    openings::AssignmentOpenings,
    pending_updates::{NodeUpdate, PendingUpdates},
    registry::{NodeRegistry, Registration},
};
use status_writer::{WriterState, node_update};

/// The time between two checks of the deadlines, unless the heartbeat period is shorter.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The dispatcher's actor.
pub struct Dispatcher {
    store: Store,
    environment: Environment,
    /// The node ID of this manager.
    leader: NodeId,
    handle: DispatcherHandle,
    own: Address<Self>,
    random: StdRng,
    /// The status of the raft group at the last check.
    group: Arc<GroupStatus>,
    /// The managers that session messages contain.
    managers: Vec<wire::WeightedPeer>,
    /// When the leader began to suspect a partition.
    partition_since: Option<Timestamp>,
    registry: NodeRegistry,
    /// The time from the last check of the deadlines to the next one.
    check_interval: Duration,
    pending_updates: PendingUpdates,
    connections: BTreeMap<NodeId, NodeConnection>,
    deliveries: DeliveryQueue,
    is_delivery_scheduled: bool,
    duplicates: Duplicates,
    history: HistoryCheck,
    openings: AssignmentOpenings,
    /// When the network keys are created or rotated next; `None` while they are written.
    network_keys_due: Option<Instant>,
    /// Registrations whose node status is not committed yet.
    pending_registrations: Vec<oneshot::Sender<()>>,
    writing: WriterState,
}

supervised!(Dispatcher, mailbox = 4096);

/// Registers a node or resumes its session. The response follows when the node is committed as READY.
#[derive(Debug, Message)]
#[rtype(result = "Result<mpsc::Receiver<Box<wire::SessionMessage>>, Error>")]
pub struct OpenSession {
    /// The node ID in the caller's certificate.
    pub node: NodeId,
    /// The address from which the node calls; `None` for the leader's own process.
    pub addr: Option<IpAddr>,
    /// The request.
    pub request: wire::SessionRequest,
}

/// Opens the assignment stream of a node. An earlier stream of the node ends.
#[derive(Debug, Message)]
#[rtype(result = "Result<mpsc::Receiver<wire::AssignmentsMessage>, Error>")]
pub struct OpenAssignments {
    /// The node ID in the caller's certificate.
    pub node: NodeId,
    /// The session ID in the request.
    pub session: SessionId,
}

/// Stores the task statuses that a node reports. The response does not wait until they are committed.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), Error>")]
pub struct UpdateTaskStatus {
    /// The node ID in the caller's certificate.
    pub node: NodeId,
    /// The session ID in the request.
    pub session: SessionId,
    /// The statuses.
    pub updates: Vec<(TaskId, wire::TaskStatus)>,
}

/// Counts the nodes that have a session.
#[derive(Debug, Message)]
#[rtype(result = "usize")]
pub struct CountSessions;

impl UpdateTaskStatus {
    /// Converts a request of `node`. Updates without a status are ignored.
    pub fn new(node: NodeId, request: wire::UpdateTaskStatusRequest) -> Self {
        let updates = request.updates.into_iter();
        let updates = updates.filter_map(|update| Some((update.task_id.into(), update.status?)));
        Self { node, session: request.session_id.into(), updates: updates.collect() }
    }
}

/// Checks that a session is still valid. The gRPC service uses it to report why a stream has ended.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), Error>")]
pub struct CheckSession {
    /// The node ID in the caller's certificate.
    pub node: NodeId,
    /// The session ID.
    pub session: SessionId,
}

/// Ends a suspected partition: an operator confirms that the silent nodes are lost, and they are DOWN at
/// once.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ConfirmNodeLoss;

impl Dispatcher {
    /// Creates the dispatcher of the leader. `leader` is the node ID of this manager.
    pub fn new(
        store: Store,
        environment: Environment,
        leader: NodeId,
        handle: DispatcherHandle,
        incarnation: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        let random = environment.entropy.fork("dispatcher", incarnation.0);
        let registry = NodeRegistry::new(period(&store.view()), now());
        let group = handle.raft_group().status();
        let history = HistoryCheck::new(&store.view(), environment.clock.now());
        Self {
            store,
            environment,
            leader,
            own: own.clone(),
            random,
            managers: weighted_peers(&group.members),
            group,
            handle,
            partition_since: None,
            registry,
            check_interval: POLL_INTERVAL,
            pending_updates: PendingUpdates::default(),
            connections: BTreeMap::new(),
            deliveries: DeliveryQueue::new(now()),
            is_delivery_scheduled: false,
            duplicates: Duplicates::default(),
            history,
            openings: AssignmentOpenings::default(),
            network_keys_due: Some(now() + ROTATION_INTERVAL),
            pending_registrations: Vec::new(),
            writing: WriterState::Idle(now()),
        }
    }

    /// Registers a node, and opens its session once that is committed.
    fn admit(
        &mut self,
        message: OpenSession,
        ctx: &mut Context<Self>,
    ) -> <Self as Handler<OpenSession>>::Result {
        let OpenSession { node, addr, request } = message;
        let (session, committed) = match self.register(&node, addr, request, ctx) {
            Ok(registered) => registered,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        Box::pin(committed.into_actor(self).map(move |committed, dispatcher, ctx| {
            committed.map_err(|_| Error::Stopped)?;
            // The node may have registered again or expired meanwhile.
            dispatcher.registry.check(&node, &session)?;
            dispatcher.registry.answer(&node, now());
            Ok(dispatcher.open_session(node, session, ctx))
        }))
    }

    /// Registers a node. The receiver resolves when its status is committed.
    fn register(
        &mut self,
        node: &NodeId,
        addr: Option<IpAddr>,
        request: wire::SessionRequest,
        ctx: &mut Context<Self>,
    ) -> Result<(SessionId, oneshot::Receiver<()>), Error> {
        if self.store.view().node(node).is_none() {
            return Err(Error::NodeNotFound);
        }
        self.take_heartbeat(node);
        let presented = SessionId::from(request.session_id);
        self.check_unique(node, &presented, addr)?;
        let fresh = SessionId::random(&mut self.random);
        let session = match self.registry.register(node, &presented, &fresh, now())? {
            Registration::Resumed => presented,
            Registration::New => {
                self.duplicates.forget(node);
                fresh
            }
        };
        self.publish_sessions();
        self.connections.remove(node);
        let change = NodeUpdate {
            addr: addr.map(|addr| addr.to_string()),
            description: request.description.map(Arc::new),
            ..node_update(State::Ready, NodeReason::Unspecified)
        };
        self.pending_updates.add_node_update(node.clone(), change);
        let (committed, answer) = oneshot::channel();
        self.pending_registrations.push(committed);
        self.write_now(ctx);
        Ok((session, answer))
    }

    /// Publishes the valid sessions and the heartbeat period in the session table. Every handler that
    /// changes them in the registry calls this before it returns.
    fn publish_sessions(&mut self) {
        let (period, changed) = (self.registry.period(), self.registry.take_changed());
        self.handle.sessions.update(period, changed, &mut self.random);
    }

    /// Opens the session stream of a node and sends the first message.
    fn open_session(
        &mut self,
        node: NodeId,
        session: SessionId,
        ctx: &mut Context<Self>,
    ) -> mpsc::Receiver<Box<wire::SessionMessage>> {
        let (connection, messages) = NodeConnection::open(node.clone(), session);
        self.connections.insert(node.clone(), connection);
        self.deliver_on_open(node, ctx);
        messages
    }
}

impl Drop for Dispatcher {
    /// Closes the session table, and sends every node a last session message with the managers, from
    /// which it selects another one. The list is read again: a manager may have joined since the last check.
    fn drop(&mut self) {
        self.handle.sessions.close();
        let managers = weighted_peers(&self.handle.raft_group().status().members);
        let data = SessionData { view: &self.store.view(), managers: &managers };
        for connection in self.connections.values_mut() {
            connection.send_final(&data);
        }
    }
}

/// The time on tokio's clock, so that deadlines and timers agree.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the heartbeat period from the cluster's spec, or the default.
fn period(view: &View) -> Duration {
    let cluster = view.default_cluster();
    let stored = cluster.and_then(|cluster| cluster.spec.dispatcher?.heartbeat_period);
    let stored = stored.and_then(|stored| Duration::try_from(stored).ok());
    let period = stored.filter(|period| !period.is_zero()).unwrap_or(defaults::HEARTBEAT_PERIOD);
    period.max(defaults::HEARTBEAT_PERIOD_MIN)
}

impl Actor for Dispatcher {
    type Context = Context<Self>;

    /// Starts without sessions: those of an earlier leader or incarnation are lost.
    fn started(&mut self, ctx: &mut Self::Context) {
        for node in self.store.view().nodes() {
            match node.status.state() {
                State::Down => self.registry.add_down_node(node.id.clone(), now()),
                State::Unknown if node.status.is_awaited_after_restore() => {
                    self.registry.expect_restored_node(node.id.clone(), now());
                }
                State::Unknown | State::Ready | State::Disconnected => {
                    self.registry.expect_node(node.id.clone(), now());
                    let update = node_update(State::Unknown, NodeReason::NewLeader);
                    self.pending_updates.add_node_update(node.id.clone(), update);
                }
            }
        }
        self.handle.sessions.open(self.registry.period());
        self.publish_sessions();
        // An earlier incarnation may have suspected a partition.
        self.handle.set_partition_status(None);
        self.store.subscribe("dispatcher", self.own.recipient());
        self.schedule_write(ctx);
        self.schedule_check(ctx);
    }
}

impl Handler<OpenSession> for Dispatcher {
    type Result = ResponseActFuture<Self, Result<mpsc::Receiver<Box<wire::SessionMessage>>, Error>>;

    fn handle(&mut self, message: OpenSession, ctx: &mut Self::Context) -> Self::Result {
        let Some(marking) = self.mark_lost_history(&message) else {
            return self.admit(message, ctx);
        };

        Box::pin(marking.then(|marked, dispatcher, ctx| match marked {
            Ok(()) => dispatcher.admit(message, ctx),
            Err(error) => Box::pin(ready(Err(error))),
        }))
    }
}

impl Handler<OpenAssignments> for Dispatcher {
    type Result = Result<mpsc::Receiver<wire::AssignmentsMessage>, Error>;

    fn handle(&mut self, message: OpenAssignments, ctx: &mut Self::Context) -> Self::Result {
        let OpenAssignments { node, session } = message;
        self.registry.check(&node, &session)?;
        let connection = self.connections.get_mut(&node).ok_or(Error::SessionInvalid)?;

        // Each opening sends all tasks and secrets of the node again, so their rate is limited.
        if !self.openings.admit(&node, now()) {
            return Err(Error::TooManyRegistrations(node));
        }

        let stream = connection.open_assignments(node.clone());
        self.deliver_on_open(node, ctx);
        Ok(stream)
    }
}

impl Handler<UpdateTaskStatus> for Dispatcher {
    type Result = Result<(), Error>;

    fn handle(&mut self, message: UpdateTaskStatus, ctx: &mut Self::Context) -> Self::Result {
        let UpdateTaskStatus { node, session, updates } = message;
        self.registry.check(&node, &session)?;
        let view = self.store.view();
        let mut known = Vec::with_capacity(updates.len());
        for (id, status) in updates {
            let Some(task) = view.task(&id) else { continue };
            if task.node_id != node {
                return Err(Error::NotAssigned);
            }
            known.push((id, TaskStatus::from(status)));
        }
        for (task, status) in known {
            self.pending_updates.add_task_status(task, status);
        }
        self.schedule_write(ctx);
        Ok(())
    }
}

impl Handler<CountSessions> for Dispatcher {
    type Result = usize;

    fn handle(&mut self, _: CountSessions, _: &mut Self::Context) -> Self::Result {
        self.registry.sessions()
    }
}

impl Handler<CheckSession> for Dispatcher {
    type Result = Result<(), Error>;

    fn handle(&mut self, message: CheckSession, _: &mut Self::Context) -> Self::Result {
        self.registry.check(&message.node, &message.session)
    }
}

impl Handler<ConfirmNodeLoss> for Dispatcher {
    type Result = ();

    fn handle(&mut self, _: ConfirmNodeLoss, ctx: &mut Self::Context) {
        self.registry.confirm_loss(now());
        self.expire(ctx);
    }
}
