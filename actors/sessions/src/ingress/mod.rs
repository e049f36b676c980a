//! Published ports of processes. The route broker tells agents which tasks serve them, and runs while this manager
//! leads. `logic` also has the decisions of every node's proxy. The broker also sends the HTTP routes, and wakes a
//! service that is scaled to zero when a request waits for it.

mod handle;
pub mod logic;
#[cfg(test)]
mod tests;

use std::{mem, sync::Arc, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler, Message, MessageResult, ResponseFuture};
use actors_runtime::{
    environment::Clock,
    supervised,
    supervision::{Address, Recipient},
};
use actors_state::store::{Store, StoreEvent, View};
use futures_util::{FutureExt, future::join_all};
use protocol::{id::NodeId, swarm::RouteUpdate};
use tokio::sync::broadcast;

use self::logic::{
    http::NodeFilter,
    routes::ClusterRoutes,
    waking::{sleeping_service, wake},
};

pub use handle::{RouteBrokerHandle, RoutesInterrupted};

/// How long changes are collected for one update.
const UPDATE_DELAY: Duration = Duration::from_millis(100);

/// How many updates an agent may be behind. Its stream then ends, and the next one starts complete.
const UPDATES_MAX: usize = 256;

/// How many services one call wakes.
const WOKEN_MAX: usize = 100;

/// The actor of the route broker.
pub struct RouteBroker {
    store: Store,
    clock: Arc<dyn Clock>,
    own: Recipient<StoreEvent>,
    routes: ClusterRoutes,
    /// All routes, once an agent has asked for them since they changed. After an election all agents do.
    complete: Option<Arc<RouteUpdate>>,
    /// The view of the last event, while an update is scheduled.
    pending: Option<View>,
    updates: broadcast::Sender<RouteUpdate>,
    is_subscribed: bool,
}

supervised!(RouteBroker, mailbox = 1024);

/// Subscribes an agent to the routes.
#[derive(Message)]
#[rtype(result = "RouteSubscription")]
struct ListenForRoutes {
    /// The node of the agent, if it also wants the HTTP routes.
    proxy: Option<NodeId>,
}

/// All routes, and the updates that follow them.
struct RouteSubscription {
    all: Arc<RouteUpdate>,
    updates: broadcast::Receiver<RouteUpdate>,
    /// `None` for an agent that wants no HTTP routes.
    node_filter: Option<NodeFilter>,
}

/// Scales each of these services to one task if it sleeps.
#[derive(Message)]
#[rtype(result = "()")]
struct WakeServices(Vec<String>);

impl RouteBroker {
    /// Creates the route broker of the leader. It does nothing until an agent calls.
    pub fn new(store: Store, clock: Arc<dyn Clock>, own: &Address<Self>) -> Self {
        Self {
            store,
            clock,
            own: own.recipient(),
            routes: ClusterRoutes::default(),
            complete: None,
            pending: None,
            updates: broadcast::Sender::new(UPDATES_MAX),
            is_subscribed: false,
        }
    }

    /// Sends agents the changes of routes up to the view in `pending`. Does nothing if `pending` is empty, which
    /// happens when an urgent update was sent before the timer fired.
    fn send_update(&mut self) {
        let Some(view) = self.pending.take() else { return };
        let Some(update) = self.routes.refresh(&view) else { return };

        self.complete = None;
        // The send fails if no agent listens.
        self.updates.send(update).ok();
    }
}

impl Actor for RouteBroker {
    type Context = Context<Self>;
}

impl Handler<ListenForRoutes> for RouteBroker {
    type Result = MessageResult<ListenForRoutes>;

    fn handle(&mut self, message: ListenForRoutes, _: &mut Self::Context) -> Self::Result {
        let view = self.store.view();
        if !mem::replace(&mut self.is_subscribed, true) {
            // The first agent must not replace the routes of the last leader by none.
            self.routes.resync(&view);
            self.routes.refresh(&view);
            self.store.subscribe("route-broker", self.own.clone());
        }
        let complete = self.complete.get_or_insert_with(|| Arc::new(self.routes.complete()));

        let node_filter = message.proxy.map(|node| {
            let program = view.node_program(node.as_str());
            NodeFilter::new(node, program)
        });
        MessageResult(RouteSubscription {
            all: complete.clone(),
            updates: self.updates.subscribe(),
            node_filter,
        })
    }
}

impl Handler<StoreEvent> for RouteBroker {
    type Result = ();

    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) {
        match &event {
            StoreEvent::Committed { changes, .. } => self.routes.observe(changes),
            StoreEvent::Resync { view } => self.routes.resync(view),
        }
        if !self.routes.is_outdated() {
            return;
        }

        let is_scheduled = self.pending.replace(event.view().clone()).is_some();
        if self.routes.http.has_woken_service(event.view()) {
            // A service that was scaled to zero has a task again. Proxies keep its requests waiting until they get this
            // update.
            self.send_update();
        } else if !is_scheduled {
            ctx.run_later(UPDATE_DELAY, |broker, _| broker.send_update());
        }
    }
}

impl Handler<WakeServices> for RouteBroker {
    type Result = ResponseFuture<()>;

    /// Gives one task to each named service that is scaled to zero, so that its waiting requests can be answered.
    /// Services that are awake cost no transaction, because every proxy repeats this call while requests wait.
    fn handle(&mut self, WakeServices(ids): WakeServices, _: &mut Self::Context) -> Self::Result {
        let view = self.store.view();
        let now = self.clock.now().seconds;

        let sleeping = ids.into_iter().filter(|id| sleeping_service(&view, id).is_some());
        let writes =
            sleeping.take(WOKEN_MAX).map(|id| self.store.transact(move |tx| wake(tx, &id, now)));

        // Failed writes are ignored, because nodes ask again while requests wait.
        Box::pin(join_all(writes).map(drop))
    }
}
