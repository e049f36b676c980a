//! The session stream and the assignment stream of one node. Each has at most one message in flight.

use std::time::Instant;

use actors_state::store::View;
use futures_util::future::LocalBoxFuture;
use protocol::{
    id::{NodeId, SessionId, TaskId, VolumeId},
    wire,
};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::logic::assignment_set::AssignmentSet;

/// What a connection waits for after an attempt to send.
pub(super) enum SendState {
    /// A change, or the end of an earlier wait.
    Idle,
    /// The time at which the next message is due.
    Due(Instant),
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
    messages: mpsc::Sender<wire::SessionMessage>,
    /// The content of session messages may have changed.
    changed: bool,
    assignments: Option<(AssignmentSet, mpsc::Sender<wire::AssignmentsMessage>)>,
    /// The next delivery is scheduled: by a timer, or when a stream has room.
    waiting: bool,
}

impl NodeConnection {
    /// Opens a session, with its first message due.
    pub(super) fn open(
        node: NodeId,
        session: SessionId,
    ) -> (Self, mpsc::Receiver<wire::SessionMessage>) {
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
        now: Instant,
    ) -> mpsc::Receiver<wire::AssignmentsMessage> {
        let (messages, receiver) = mpsc::channel(1);
        self.assignments = Some((AssignmentSet::new(node, now), messages));
        receiver
    }

    pub(super) fn mark_task_changed(&mut self, task: TaskId) {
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

    /// Records the end of the wait that [`NodeConnection::send_due`] has returned.
    pub(super) fn wait_elapsed(&mut self) {
        self.waiting = false;
    }

    /// Sends all messages that are due. Unless the result is idle, the caller waits as it says, then calls
    /// [`NodeConnection::wait_elapsed`] and sends again.
    pub(super) fn send_due(&mut self, data: &SessionData<'_>, now: Instant) -> SendState {
        let delivery = match self.deliver_session(data) {
            SendState::Idle => self.deliver_assignments(data.view, now),
            blocked @ (SendState::Blocked(_) | SendState::Due(_)) => blocked,
        };
        match delivery {
            SendState::Idle => SendState::Idle,
            // One wait at a time: the delivery after it sends all other messages too.
            SendState::Due(_) | SendState::Blocked(_) if self.waiting => SendState::Idle,
            delivery @ (SendState::Due(_) | SendState::Blocked(_)) => {
                self.waiting = true;
                delivery
            }
        }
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
                room.send(session_message(&self.node, &self.session, data));
                SendState::Idle
            }
            Err(TrySendError::Full(())) => blocked(&self.messages),
            // The node has closed the stream: it registers again, or its session expires.
            Err(TrySendError::Closed(())) => SendState::Idle,
        }
    }

    fn deliver_assignments(&mut self, view: &View, now: Instant) -> SendState {
        loop {
            let Some((stream, messages)) = &mut self.assignments else { return SendState::Idle };
            let Some(due) = stream.due() else { return SendState::Idle };
            if due > now {
                return SendState::Due(due);
            }
            if messages.is_closed() {
                self.assignments = None;
                return SendState::Idle;
            }
            let Ok(room) = messages.try_reserve() else { return blocked(messages) };
            if let Some(message) = stream.next(view, now) {
                room.send(message);
            }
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
