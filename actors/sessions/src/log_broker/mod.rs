//! The log broker asks agents for the log lines that clients subscribe to, and passes the lines on.
//! It runs while this manager leads.

mod error;
mod handle;
mod lines;
mod logic;
mod subscription;
#[cfg(test)]
mod tests;
mod viewer;

use std::{
    collections::BTreeMap,
    mem,
    time::{Duration, Instant},
};

use actix::{Actor, AsyncContext, Context, Handler, Message};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation},
};
use actors_state::store::{Store, StoreEvent};
use protocol::{
    id::{Id, NodeId},
    objects::Kind,
    wire,
};
use rand::rngs::StdRng;
use tokio::sync::mpsc;

pub use error::Error;
pub use handle::LogBrokerHandle;

use self::{
    lines::{ClientBuffer, ClientLines, LogPublisher},
    logic::Selection,
    subscription::{AgentConnection, AgentConnections, Subscription},
};

/// How many subscriptions can be open, including those whose client has yet to read the last lines.
const SUBSCRIPTIONS_MAX: usize = 128;

/// How often the broker looks for clients that have left and nodes that have lost their connection,
/// while a subscription is open.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The actor of the log broker.
pub struct LogBroker {
    store: Store,
    environment: Environment,
    own: Address<Self>,
    random: StdRng,
    /// The number of the last call of an agent.
    calls: u64,
    agents: AgentConnections,
    subscriptions: BTreeMap<Id, Subscription>,
    /// The last lines of ended subscriptions.
    ended: Vec<ClientBuffer>,
    is_check_scheduled: bool,
    /// Whether the store sends its changes. Only clients that follow need them.
    receives_changes: bool,
}

supervised!(LogBroker, mailbox = 4096);

/// Messages for the agent of one node: the logs that are asked for.
type LogRequests = mpsc::Receiver<wire::SubscriptionMessage>;

/// Opens the subscription of a client.
#[derive(Message)]
#[rtype(result = "Result<ClientLines, Error>")]
struct SubscribeLogs(wire::SubscribeLogsRequest);

/// Opens the connection over which the agent of a node is asked for log lines.
#[derive(Message)]
#[rtype(result = "Result<LogRequests, Error>")]
struct ListenForRequests(NodeId);

/// A node begins to send its lines for a subscription.
#[derive(Message)]
#[rtype(result = "Result<LogPublisher, Error>")]
struct OpenPublisher {
    node: NodeId,
    subscription_id: String,
}

/// A node has sent all its lines for a subscription.
#[derive(Message)]
#[rtype(result = "Result<(), Error>")]
struct FinishPublishing {
    node: NodeId,
    subscription_id: String,
}

impl LogBroker {
    /// Creates the log broker of the leader. It does nothing until a client subscribes.
    pub fn new(
        store: Store,
        environment: Environment,
        incarnation: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        let random = environment.entropy.fork("log-broker", incarnation.0);
        Self {
            store,
            environment,
            own: own.clone(),
            random,
            calls: 0,
            agents: AgentConnections::new(),
            subscriptions: BTreeMap::new(),
            ended: Vec::new(),
            is_check_scheduled: false,
            receives_changes: false,
        }
    }

    /// Returns the subscription for which an agent was asked under this ID.
    fn subscription(&mut self, subscription_id: &str) -> Result<&mut Subscription, Error> {
        if subscription_id.is_empty() {
            return Err(Error::NoSubscriptionId);
        }
        let id = subscription_id.split('.').next().unwrap_or_default();
        self.subscriptions.get_mut(&Id::from(id)).ok_or(Error::UnknownSubscription)
    }

    /// Ends the subscriptions that are over, among those with these IDs.
    fn end_over(&mut self, ids: &[Id]) {
        let (view, now) = (self.store.view(), now());
        for id in ids {
            let outcome = self.subscriptions.get(id).and_then(|open| open.outcome(&view, now));
            if let Some(outcome) = outcome
                && let Some(over) = self.subscriptions.remove(id)
            {
                self.ended.push(over.end(&self.agents, outcome));
            }
        }
    }

    fn schedule_check(&mut self, ctx: &mut Context<Self>) {
        if self.subscriptions.is_empty() || mem::replace(&mut self.is_check_scheduled, true) {
            return;
        }
        ctx.run_later(CHECK_INTERVAL, |broker, ctx| {
            broker.is_check_scheduled = false;
            let ids: Vec<_> = broker.subscriptions.keys().cloned().collect();
            let view = broker.store.view();
            for open in broker.subscriptions.values_mut() {
                open.check(&view, &broker.agents, now());
            }
            broker.end_over(&ids);
            broker.schedule_check(ctx);
        });
    }
}

/// The time on tokio's clock, so that deadlines and timers agree.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl Actor for LogBroker {
    type Context = Context<Self>;
}

impl Handler<SubscribeLogs> for LogBroker {
    type Result = Result<ClientLines, Error>;

    fn handle(&mut self, asked: SubscribeLogs, ctx: &mut Self::Context) -> Self::Result {
        let selection = Selection::new(asked.0)?;
        self.ended.retain(|client| !client.is_closed());
        if self.subscriptions.len() + self.ended.len() >= SUBSCRIPTIONS_MAX {
            return Err(Error::TooManySubscriptions);
        }
        if selection.follows() && !mem::replace(&mut self.receives_changes, true) {
            self.store.subscribe("log-broker", self.own.recipient());
        }
        let id = Id::random(&mut self.random);
        let (mut opened, lines) = Subscription::new(id.clone(), selection, self.store.clone());
        opened.ask_all(&self.store.view(), &self.agents, now());
        opened.selection.begin(self.environment.clock.now());
        self.subscriptions.insert(id.clone(), opened);
        // Without a node that has lines, the answer is complete.
        self.end_over(&[id]);
        self.schedule_check(ctx);
        Ok(lines)
    }
}

impl Handler<ListenForRequests> for LogBroker {
    type Result = Result<LogRequests, Error>;

    fn handle(&mut self, asked: ListenForRequests, _: &mut Self::Context) -> Self::Result {
        let ListenForRequests(node) = asked;
        self.calls += 1;
        let (agent, requests) = AgentConnection::new(self.calls);
        for subscription in self.subscriptions.values_mut() {
            subscription.ask_again(&node, &agent);
        }
        self.agents.insert(node, agent);
        if self.agents.len() > self.store.view().count(Kind::Node) {
            // Some nodes were removed from the cluster.
            self.agents.retain(|_, agent| agent.is_open());
        }
        Ok(requests)
    }
}

impl Handler<OpenPublisher> for LogBroker {
    type Result = Result<LogPublisher, Error>;

    fn handle(&mut self, asked: OpenPublisher, _: &mut Self::Context) -> Self::Result {
        let OpenPublisher { node, subscription_id } = asked;
        self.calls += 1;
        let (call, clock) = (self.calls, self.environment.clock.clone());
        let subscription = self.subscription(&subscription_id)?;
        subscription.publisher(node, subscription_id, call, clock)
    }
}

impl Handler<FinishPublishing> for LogBroker {
    type Result = Result<(), Error>;

    fn handle(&mut self, asked: FinishPublishing, _: &mut Self::Context) -> Self::Result {
        let FinishPublishing { node, subscription_id } = asked;
        let subscription = self.subscription(&subscription_id)?;
        subscription.progress(&node, &subscription_id)?.finish();
        let id = subscription.id.clone();
        self.end_over(&[id]);
        Ok(())
    }
}

impl Handler<StoreEvent> for LogBroker {
    type Result = ();

    /// Asks the nodes of new tasks for the lines of clients that follow.
    fn handle(&mut self, event: StoreEvent, _: &mut Self::Context) {
        let Self { subscriptions, agents, .. } = self;
        for open in subscriptions.values_mut().filter(|open| open.selection.follows()) {
            match &event {
                StoreEvent::Resync { view } => open.ask_all(view, agents, now()),
                StoreEvent::Committed { changes, .. } => {
                    let tasks = changes.tasks.values().filter_map(|task| task.after.as_ref());
                    for task in tasks.filter(|task| !task.node_id.is_empty()) {
                        if open.selection.contains(task) {
                            open.ask_new(&task.node_id, agents, now());
                        }
                    }
                    let removed = changes.nodes.iter().filter(|(_, node)| node.after.is_none());
                    removed.for_each(|(id, _)| open.forget(id));
                }
            }
        }
    }
}
