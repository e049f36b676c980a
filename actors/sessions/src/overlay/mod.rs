//! Overlay networks of containers (`docs/internals/design/overlay.md`). The network broker tells each agent the
//! networks of its machine, and runs while this manager leads.

mod handle;
pub mod logic;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler, Message, MessageResult, SpawnHandle};
use actors_runtime::{
    supervised,
    supervision::{Address, Recipient},
};
use actors_state::store::{Store, StoreEvent, View};
use protocol::{
    id::{NodeId, ServiceId},
    swarm::{CheckNetworkResponse, NetworkReport, NetworkUpdate},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

pub use handle::NetworkBrokerHandle;
pub use logic::error::Error;

use self::logic::{
    check::NetworkCheck, cluster::ClusterNetworks, listener::NetworkListener, warnings::warnings,
};

/// How long changes are collected for one update.
const UPDATE_DELAY: Duration = Duration::from_millis(2);

/// How many updates an agent may be behind. Its stream then ends, and the next one starts complete.
const UPDATES_MAX: usize = 256;

/// How long nodes may take for a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// The actor of the network broker.
pub struct NetworkBroker {
    store: Store,
    own: Recipient<StoreEvent>,
    networks: ClusterNetworks,
    listeners: BTreeMap<NodeId, (NetworkListener, mpsc::Sender<NetworkUpdate>)>,
    /// The view of the last event, from the first call on.
    view: Option<View>,
    is_scheduled: bool,
    /// Wakes the broker when the next drain times out.
    drain_timer: Option<SpawnHandle>,
    check: Option<(NetworkCheck, oneshot::Sender<CheckNetworkResponse>, SpawnHandle)>,
}

supervised!(NetworkBroker, mailbox = 1024);

/// Returns the networks of a node, and the updates that follow them.
#[derive(Message)]
#[rtype(result = "mpsc::Receiver<NetworkUpdate>")]
struct ListenForNetworks(NodeId);

/// The new state of a node.
#[derive(Message)]
#[rtype(result = "()")]
struct ReportNetworks(NodeId, NetworkReport);

/// Returns what does not work for a service.
#[derive(Message)]
#[rtype(result = "Vec<String>")]
struct ListWarnings(ServiceId);

/// Starts the check of a network. Its result follows.
#[derive(Message)]
#[rtype(result = "Result<oneshot::Receiver<CheckNetworkResponse>, Error>")]
struct StartCheck(String);

impl NetworkBroker {
    /// Creates the network broker of the leader. It does nothing before the first call.
    pub fn new(store: Store, own: &Address<Self>) -> Self {
        Self {
            store,
            own: own.recipient(),
            networks: ClusterNetworks::default(),
            listeners: BTreeMap::new(),
            view: None,
            is_scheduled: false,
            drain_timer: None,
            check: None,
        }
    }

    /// Returns the current view. The first call derives all networks, because the first agent must not
    /// replace those of the last leader by none.
    fn view(&mut self, ctx: &mut Context<Self>) -> View {
        if let Some(view) = &self.view {
            return view.clone();
        }
        let view = self.view.insert(self.store.view()).clone();
        self.networks.resync(&view);
        self.publish(ctx);
        self.store.subscribe("network-broker", self.own.clone());
        view
    }

    fn schedule(&mut self, ctx: &mut Context<Self>) {
        if self.networks.is_outdated() && !mem::replace(&mut self.is_scheduled, true) {
            ctx.run_later(UPDATE_DELAY, |broker, ctx| {
                broker.is_scheduled = false;
                broker.publish(ctx);
            });
        }
    }

    /// Derives what has changed, and sends it to the nodes that it concerns.
    fn publish(&mut self, ctx: &mut Context<Self>) {
        let Some(view) = &self.view else { return };
        let changes = self.networks.refresh(view, Instant::now().into_std());
        self.listeners.retain(|node, (listener, updates)| {
            let update = listener.next_update(node, &self.networks, &changes);
            update.is_none_or(|update| updates.try_send(update).is_ok())
        });
        if let Some(timer) = self.drain_timer.take() {
            ctx.cancel_future(timer);
        }
        self.drain_timer = self.networks.next_deadline().map(|deadline| {
            let delay = Instant::from_std(deadline).saturating_duration_since(Instant::now());
            ctx.run_later(delay, Self::publish)
        });
    }

    fn finish_check(&mut self, ctx: &mut Context<Self>) {
        let Some((check, client, timer)) = self.check.take() else { return };
        ctx.cancel_future(timer);
        // The client may be gone.
        client.send(check.response()).ok();
        self.networks.set_check(None);
        self.schedule(ctx);
    }
}

impl Actor for NetworkBroker {
    type Context = Context<Self>;
}

impl Handler<StoreEvent> for NetworkBroker {
    type Result = ();

    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) {
        // The subscription of an earlier incarnation can outlive it. Its changes are not the whole state.
        if self.view.is_none() {
            return;
        }
        match &event {
            StoreEvent::Committed { changes, view } => self.networks.observe(view, changes),
            StoreEvent::Resync { view } => self.networks.resync(view),
        }
        self.view = Some(event.view().clone());
        self.schedule(ctx);
    }
}

impl Handler<ListenForNetworks> for NetworkBroker {
    type Result = MessageResult<ListenForNetworks>;

    fn handle(&mut self, message: ListenForNetworks, ctx: &mut Self::Context) -> Self::Result {
        let ListenForNetworks(node) = message;
        self.view(ctx);
        let (mut listener, (sender, updates)) =
            (NetworkListener::default(), mpsc::channel(UPDATES_MAX));
        if let Some(first) = listener.next_update(&node, &self.networks, &BTreeMap::new()) {
            sender.try_send(first).expect("a new channel has room");
        }
        self.listeners.insert(node, (listener, sender));
        MessageResult(updates)
    }
}

impl Handler<ReportNetworks> for NetworkBroker {
    type Result = ();

    fn handle(&mut self, ReportNetworks(node, report): ReportNetworks, ctx: &mut Self::Context) {
        let Some((listener, _)) = self.listeners.get_mut(&node) else { return };
        listener.set_problems(&report.problems);
        self.networks.record_report(&node, &report);
        if let (Some((check, ..)), Some(result)) = (&mut self.check, report.check)
            && check.record(&node, result)
        {
            self.finish_check(ctx);
        }
        self.schedule(ctx);
    }
}

impl Handler<ListWarnings> for NetworkBroker {
    type Result = MessageResult<ListWarnings>;

    fn handle(&mut self, ListWarnings(id): ListWarnings, ctx: &mut Self::Context) -> Self::Result {
        let view = self.view(ctx);
        let problems = |node: &NodeId| Some(self.listeners.get(node)?.0.problems());
        MessageResult(warnings(&view, &id, problems))
    }
}

impl Handler<StartCheck> for NetworkBroker {
    type Result = Result<oneshot::Receiver<CheckNetworkResponse>, Error>;

    fn handle(&mut self, StartCheck(id): StartCheck, ctx: &mut Self::Context) -> Self::Result {
        if self.check.is_some() {
            return Err(Error::CheckRunning);
        }
        let view = self.view(ctx);
        self.publish(ctx);
        let check = NetworkCheck::new(&view, &self.networks, &id)?;
        self.networks.set_check(Some((id, check.number())));
        let (client, response) = oneshot::channel();
        let is_complete = check.is_complete();
        self.check = Some((check, client, ctx.run_later(CHECK_TIMEOUT, Self::finish_check)));
        if is_complete {
            self.finish_check(ctx);
        }
        self.schedule(ctx);
        Ok(response)
    }
}
