//! One subscription of a client: the nodes that are asked for its lines, and its end.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use actors_runtime::environment::Clock;
use actors_state::store::{Store, View};
use protocol::{
    id::{Id, NodeId, TaskId},
    wire,
};
use tokio::sync::{mpsc, oneshot};

use super::{
    Error, LogRequests, SUBSCRIPTIONS_MAX,
    lines::{ClientBuffer, ClientLines, LogPublisher},
    logic::{AbsentNodes, NodeProgress, Selection, outcome},
};

/// How many messages wait for the agent of one node: the end of every subscription and a new one.
/// An agent that does not read them is asked for nothing more.
const REQUESTS_MAX: usize = 2 * SUBSCRIPTIONS_MAX;

/// How long lines can wait for a client that reads nothing. Meanwhile, every agent with more lines
/// occupies memory of the leader.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The connection over which the agent of a node is asked for log lines.
pub(super) struct AgentConnection {
    number: u64,
    requests: mpsc::Sender<wire::SubscriptionMessage>,
}

impl AgentConnection {
    /// Opens the connection with this number.
    pub(super) fn new(number: u64) -> (Self, LogRequests) {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        (Self { number, requests }, receiver)
    }

    pub(super) fn is_open(&self) -> bool {
        !self.requests.is_closed()
    }

    /// Returns whether the agent will receive the message.
    fn send(&self, message: wire::SubscriptionMessage) -> bool {
        self.requests.try_send(message).is_ok()
    }
}

/// The open connections of the agents.
pub(super) type AgentConnections = BTreeMap<NodeId, AgentConnection>;

/// A subscription.
pub(super) struct Subscription {
    pub(super) id: Id,
    /// What the client selects.
    pub(super) selection: Selection,
    client: ClientBuffer,
    /// The number of the first message that waits for the client, and since when it does.
    unread: Option<(u64, Instant)>,
    /// Ends the stream of the client.
    end: oneshot::Sender<Result<(), Error>>,
    /// The nodes with selected logs.
    nodes: BTreeMap<NodeId, NodeProgress>,
    /// The selected tasks without a node.
    unscheduled: BTreeSet<TaskId>,
    absent: AbsentNodes,
}

impl Subscription {
    /// Opens a subscription, which asks no node yet.
    pub(super) fn new(id: Id, selection: Selection, store: Store) -> (Self, ClientLines) {
        let (client, end, lines) = ClientLines::new(store, selection.follows());
        let (nodes, unscheduled) = (BTreeMap::new(), BTreeSet::new());
        let absent = AbsentNodes::default();
        (Self { id, selection, client, unread: None, end, nodes, unscheduled, absent }, lines)
    }

    /// Asks all nodes with selected logs that were not asked yet.
    pub(super) fn ask_all(&mut self, view: &View, agents: &AgentConnections, now: Instant) {
        let (nodes, unscheduled) = self.selection.nodes(view);
        self.unscheduled = unscheduled;
        nodes.iter().for_each(|node| self.ask_new(node, agents, now));
    }

    /// Asks a node, unless it was selected before.
    pub(super) fn ask_new(&mut self, node: &NodeId, agents: &AgentConnections, now: Instant) {
        if self.nodes.contains_key(node) {
            return;
        }
        self.nodes.insert(node.clone(), NodeProgress::new(now));
        if let Some(agent) = agents.get(node) {
            self.ask_again(node, agent);
        }
    }

    /// Asks a selected node over a new connection, unless it has sent all its lines.
    pub(super) fn ask_again(&mut self, node: &NodeId, agent: &AgentConnection) {
        let follows = self.selection.follows();
        let progress = self.nodes.get_mut(node).filter(|node| follows || !node.is_finished());
        let Some(progress) = progress else { return };
        let earlier = progress.connection;
        if let Some(earlier) = earlier {
            // SwarmKit's agents ignore a request with an ID that they know, even if they have lost
            // the connection for its lines.
            agent.send(closing(&self.selection, &self.id, earlier));
        }
        let id = request_id(&self.id, agent.number);
        if agent.send(self.selection.request(id, progress.since())) {
            progress.ask(agent.number);
        }
    }

    /// Forgets a node that was removed from the cluster.
    pub(super) fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
        self.absent.forget(node);
    }

    /// Returns the progress of a node that was last asked under this ID.
    pub(super) fn progress(&mut self, node: &NodeId, id: &str) -> Result<&mut NodeProgress, Error> {
        let progress = self.nodes.get_mut(node).ok_or(Error::UnknownSubscription)?;
        let is_asked = |connection| request_id(&self.id, connection) == id;
        let is_current = progress.connection.is_some_and(is_asked);
        if is_current { Ok(progress) } else { Err(Error::UnknownSubscription) }
    }

    /// Opens the way for the lines of a node.
    pub(super) fn publisher(
        &mut self,
        node: NodeId,
        subscription_id: String,
        call: u64,
        clock: Arc<dyn Clock>,
    ) -> Result<LogPublisher, Error> {
        let resume = self.progress(&node, &subscription_id)?.publish(clock.now().seconds);
        let client = self.client.clone();
        Ok(LogPublisher { node, subscription_id, call, client, resume, clock })
    }

    /// Notes whether the client reads, and which nodes have lost their connection. A client that
    /// follows waits for all of them anyway, and is warned.
    pub(super) fn check(&mut self, view: &View, agents: &AgentConnections, now: Instant) {
        let first = self.client.first_unread();
        if first != self.unread.map(|(number, _)| number) {
            self.unread = first.map(|number| (number, now));
        }
        for (node, progress) in &mut self.nodes {
            let open = agents.get(node).filter(|agent| agent.is_open());
            if self.selection.follows() {
                self.absent.check(node, open.is_some(), view, now, |text| self.client.warn(text));
            } else {
                progress.check(open.map(|agent| agent.number), now);
            }
        }
    }

    /// Returns how the subscription ends if it is over: the client has left or reads nothing, or it
    /// has received all lines that can be expected.
    pub(super) fn outcome(&self, view: &View, now: Instant) -> Option<Result<(), Error>> {
        let is_late = |since| now.saturating_duration_since(since) >= READ_TIMEOUT;
        if self.unread.is_some_and(|(_, since)| is_late(since)) {
            return Some(Err(Error::Unread));
        }
        let is_complete = || self.nodes.iter().all(|(id, node)| node.is_over(id, view, now));
        let is_over = self.client.is_closed() || !self.selection.follows() && is_complete();
        is_over.then(|| outcome(&self.nodes, &self.unscheduled))
    }

    /// Ends the stream of the client, and tells the agents. Returns the lines that the client has
    /// yet to read.
    pub(super) fn end(self, agents: &AgentConnections, outcome: Result<(), Error>) -> ClientBuffer {
        for (node, progress) in &self.nodes {
            let agent = agents.get(node).filter(|agent| progress.connection == Some(agent.number));
            if let Some(agent) = agent {
                agent.send(closing(&self.selection, &self.id, agent.number));
            }
        }
        self.client.close();
        self.end.send(outcome).ok();
        self.client
    }
}

/// The ID under which a node is asked. It is another one after every loss of the connection.
fn request_id(subscription: &Id, connection: u64) -> String {
    format!("{subscription}.{connection}")
}

/// The message that ends an earlier request.
fn closing(selection: &Selection, id: &Id, connection: u64) -> wire::SubscriptionMessage {
    let request = selection.request(request_id(id, connection), 0);
    wire::SubscriptionMessage { close: true, ..request }
}
