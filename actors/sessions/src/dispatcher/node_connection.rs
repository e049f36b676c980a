//! The session stream and the assignment stream of one node. Each has at most one message in flight.

use std::sync::Arc;

use actors_state::store::View;
use futures_util::future::LocalBoxFuture;
use protocol::{
    id::{NodeId, SessionId, TaskId, VolumeId},
    objects::Task,
    wire,
};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::logic::{assignment_set::AssignmentSet, delivery_queue::DeliveryWork};

/// What a connection waits for after an attempt to send.
pub(super) enum SendState {
    /// A change, or the end of an earlier wait.
    Idle,
    /// Its turn for assignments.
    Due,
    /// Room in a stream: the node has not received the last message. The future resolves when it has, or
    /// when the stream is closed.
    Blocked(LocalBoxFuture<'static, ()>),
}

/// The data from which session messages are built.
pub(super) struct SessionData<'a> {
    /// The committed view.
    pub(super) view: &'a View,
    /// The managers with their weights.
    pub(super) managers: &'a [wire::WeightedPeer],
}

/// The streams of a registered node. Dropping it ends both.
pub(super) struct NodeConnection {
    node: NodeId,
    session: SessionId,
    /// A channel allocates 32 slots whatever its capacity, so these large messages are boxed.
    messages: mpsc::Sender<Box<wire::SessionMessage>>,
    /// The content of session messages may have changed.
    changed: bool,
    assignments: Option<(AssignmentSet, mpsc::Sender<wire::AssignmentsMessage>)>,
    /// The next delivery is scheduled for when a stream has room.
    waiting: bool,
}

impl NodeConnection {
    /// Opens a session, with its first message due.
    pub(super) fn open(
        node: NodeId,
        session: SessionId,
    ) -> (Self, mpsc::Receiver<Box<wire::SessionMessage>>) {
        let (messages, receiver) = mpsc::channel(1);
        let connection =
            Self { node, session, messages, changed: true, assignments: None, waiting: false };
        (connection, receiver)
    }

    /// Whether the session stream is open. The end of a process closes its connections, but a failure of its
    /// machine or of the network does not.
    pub(super) fn is_open(&self) -> bool {
        !self.messages.is_closed()
    }

    pub(super) fn session(&self) -> &SessionId {
        &self.session
    }

    /// Opens the assignment stream. An earlier one ends.
    pub(super) fn open_assignments(
        &mut self,
        node: NodeId,
    ) -> mpsc::Receiver<wire::AssignmentsMessage> {
        let (messages, receiver) = mpsc::channel(1);
        self.assignments = Some((AssignmentSet::new(node), messages));
        receiver
    }

    pub(super) fn follow_task(&mut self, task: &Arc<Task>) {
        if let Some((stream, _)) = &mut self.assignments {
            stream.follow(task);
        }
    }

    pub(super) fn mark_task_gone(&mut self, task: TaskId) {
        if let Some((stream, _)) = &mut self.assignments {
            stream.touch(task);
        }
    }

    pub(super) fn mark_volume_changed(&mut self, volume: VolumeId) {
        if let Some((stream, _)) = &mut self.assignments {
            stream.touch_volume(volume);
        }
    }

    pub(super) fn mark_node_changed(&mut self) {
        self.changed = true;
    }

    pub(super) fn mark_all_changed(&mut self, view: &View) {
        self.changed = true;
        if let Some((stream, _)) = &mut self.assignments {
            stream.touch_all(view);
        }
    }

    /// Records the end of the wait that [`NodeConnection::send_session`] has returned.
    pub(super) fn wait_elapsed(&mut self) {
        self.waiting = false;
    }

    /// Sends a session message if one is due, and returns what the connection waits for. After a wait for room,
    /// the caller calls [`NodeConnection::wait_elapsed`] and sends again.
    pub(super) fn send_session(&mut self, data: &SessionData<'_>) -> SendState {
        let state = match self.deliver_session(data) {
            SendState::Idle => self.assignments_state(),
            other @ (SendState::Blocked(_) | SendState::Due) => other,
        };
        // One wait at a time: the delivery after it sends all other messages too.
        if matches!(state, SendState::Blocked(_)) && std::mem::replace(&mut self.waiting, true) {
            return SendState::Idle;
        }
        state
    }

    /// Sends the next message of assignments, if there is one and the stream has room.
    pub(super) fn send_assignments(&mut self, view: &View) -> DeliveryWork {
        let Some((stream, messages)) = &mut self.assignments else {
            return DeliveryWork::default();
        };
        let Ok(room) = messages.try_reserve() else { return DeliveryWork::default() };
        let tasks = stream.due_tasks();
        let Some(message) = stream.next(view) else { return DeliveryWork { messages: 0, tasks } };
        let tasks = tasks.max(message.changes.len());
        room.send(message);
        DeliveryWork { messages: 1, tasks }
    }

    /// Sends a last session message before the dispatcher stops, if the stream has room.
    pub(super) fn send_final(&mut self, data: &SessionData<'_>) {
        self.changed = true;
        self.deliver_session(data);
    }

    fn deliver_session(&mut self, data: &SessionData<'_>) -> SendState {
        if !self.changed {
            return SendState::Idle;
        }
        match self.messages.try_reserve() {
            Ok(room) => {
                self.changed = false;
                room.send(Box::new(session_message(&self.node, &self.session, data)));
                SendState::Idle
            }
            Err(TrySendError::Full(())) => blocked(&self.messages),
            // The node has closed the stream: it registers again, or its session expires.
            Err(TrySendError::Closed(())) => SendState::Idle,
        }
    }

    fn assignments_state(&mut self) -> SendState {
        self.assignments.take_if(|(_, messages)| messages.is_closed());
        match self.assignments.as_ref().filter(|(stream, _)| stream.is_due()) {
            Some((_, messages)) if messages.capacity() == 0 => blocked(messages),
            Some(_) => SendState::Due,
            None => SendState::Idle,
        }
    }
}

fn blocked<T: Send + 'static>(messages: &mpsc::Sender<T>) -> SendState {
    let messages = messages.clone();
    SendState::Blocked(Box::pin(async move {
        messages.reserve().await.ok();
    }))
}

fn session_message(
    node: &NodeId,
    session: &SessionId,
    SessionData { view, managers }: &SessionData<'_>,
) -> wire::SessionMessage {
    let cluster = view.default_cluster();
    wire::SessionMessage {
        session_id: session.to_string(),
        node: view.node(node).map(|node| (&**node).into()),
        managers: managers.to_vec(),
        network_bootstrap_keys: cluster
            .map(|cluster| cluster.rest.network_bootstrap_keys.clone())
            .unwrap_or_default(),
        root_ca: cluster.map(|cluster| cluster.root_ca.ca_cert.clone()).unwrap_or_default(),
    }
}
