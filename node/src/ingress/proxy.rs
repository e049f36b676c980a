//! The actor that owns the listeners and the connections of published ports.

use std::{
    cell::RefCell, collections::BTreeMap, io, net::SocketAddr, rc::Rc, sync::Arc, time::Duration,
};

use actix::{Actor, Context, Handler, Message};
use actors::{agent::AbortOnDrop, ingress::logic::listeners::wanted_ports, supervised};
use network::PORT_TAKEN;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::sleep,
};

use super::{client, relay, sockets, state::IngressState};

/// The delay before a port that could not be opened is tried again.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The delay after a failed accept, which usually means that no descriptors are left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The limit of clients is divided by this number for those of one port that have no task yet. A service
/// without tasks thus leaves room for the others.
const SEARCHES_SHARE: usize = 8;

/// Listens on the ports that the shared state asks for.
pub(super) struct IngressProxy {
    state: Arc<IngressState>,
    listeners: BTreeMap<u16, AbortOnDrop>,
    relay: Option<AbortOnDrop>,
    /// A connection continues when its listener is closed.
    connections: Rc<RefCell<JoinSet<()>>>,
    /// Waits for the next reason to compare the listeners with the state.
    waiting: Option<AbortOnDrop>,
}

supervised!(IngressProxy, mailbox = 64);

/// The tasks of this node have changed. The reply says that the ports that they need are closed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct UpdateListeners;

impl Actor for IngressProxy {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.update(ctx);
    }
}

impl Handler<UpdateListeners> for IngressProxy {
    type Result = ();

    fn handle(&mut self, _: UpdateListeners, ctx: &mut Self::Context) {
        self.update(ctx);
    }
}

impl IngressProxy {
    pub(super) fn new(state: Arc<IngressState>) -> Self {
        Self {
            state,
            listeners: BTreeMap::new(),
            relay: None,
            connections: Rc::default(),
            waiting: None,
        }
    }

    fn update(&mut self, ctx: &mut Context<Self>) {
        let (mut routes, mut tasks) = (self.state.routes.subscribe(), self.state.tasks.subscribe());
        let wanted = {
            let (tasks, routes) = (tasks.borrow(), routes.borrow());
            self.state.usage.send_modify(|usage| usage.retain(&routes));
            let local: Vec<_> = tasks.values().flat_map(|task| &task.ports).collect();
            wanted_ports(&routes, &local, &self.state.usage.borrow())
        };
        self.listeners.retain(|port, _| wanted.contains(port));
        let mut closed = BTreeMap::new();
        for port in wanted {
            let was_closed = self.state.closed_ports.borrow().contains_key(&port);
            match self.listen(port, ctx) {
                Ok(()) if was_closed => tracing::info!(port, "published port opened"),
                Ok(()) => {}
                Err(error) => {
                    if !was_closed {
                        tracing::warn!(port, %error, "published port unavailable, retrying");
                    }
                    let is_taken = error.kind() == io::ErrorKind::AddrInUse;
                    closed.insert(
                        port,
                        if is_taken { PORT_TAKEN.to_owned() } else { error.to_string() },
                    );
                }
            }
        }
        // It fails only without a free descriptor.
        let has_failed = self.start_relay(ctx).is_err() || !closed.is_empty();
        self.state
            .closed_ports
            .send_if_modified(|known| std::mem::replace(known, closed) != *known);
        let changed = async move {
            tokio::select! {
                biased;
                _ = routes.changed() => {}
                _ = tasks.changed() => {}
                () = sleep(LISTEN_RETRY_DELAY), if has_failed => {}
            }
        };
        self.waiting =
            Some(AbortOnDrop::spawn(ctx, changed, |proxy: &mut Self, (), ctx| proxy.update(ctx)));
    }

    fn listen(&mut self, port: u16, ctx: &mut Context<Self>) -> io::Result<()> {
        if self.listeners.contains_key(&port) {
            return Ok(());
        }
        if port == self.state.config.relay_port {
            return Err(io::Error::other("it is the port of the relay, see --ingress-relay-port"));
        }
        if self.listeners.len() >= self.state.sockets_max {
            return Err(io::Error::other("too many published ports for the limit of open files"));
        }
        let listener = sockets::listen(SocketAddr::new(self.state.config.ip, port))?;
        let (state, mut turn) = (self.state.clone(), 0_usize);
        let serve = move |stream, searching| {
            turn = turn.wrapping_add(1);
            client::serve(state.clone(), port, turn, stream, searching)
        };
        let searches = self.state.sockets_max.div_ceil(SEARCHES_SHARE);
        let accepting =
            self.accept(listener, self.state.client_permits.clone(), searches, serve, ctx);
        self.listeners.insert(port, accepting);
        Ok(())
    }

    fn start_relay(&mut self, ctx: &mut Context<Self>) -> io::Result<()> {
        if let (None, Some(socket)) = (&self.relay, self.state.relay.get()) {
            let listener = TcpListener::from_std(socket.try_clone()?)?;
            let state = self.state.clone();
            let serve = move |stream, _| relay::serve(state.clone(), stream);
            let permits = self.state.relay_permits.clone();
            self.relay = Some(self.accept(listener, permits, 1, serve, ctx));
        }
        Ok(())
    }

    /// Serves the connections of a listener, each with a permit, and with one of `searches` more that
    /// `serve` drops when it has a task. Further ones wait in its backlog.
    fn accept<F: Future<Output = ()> + Send + 'static>(
        &self,
        listener: TcpListener,
        permits: Arc<Semaphore>,
        searches: usize,
        mut serve: impl FnMut(TcpStream, OwnedSemaphorePermit) -> F + 'static,
        ctx: &mut Context<Self>,
    ) -> AbortOnDrop {
        let (connections, searches) =
            (self.connections.clone(), Arc::new(Semaphore::new(searches)));
        let accepting = async move {
            loop {
                let stream = match listener.accept().await {
                    Ok((stream, _)) => stream,
                    Err(error) => {
                        tracing::warn!(listener = "ingress", %error, "accept failed, retrying");
                        sleep(ACCEPT_RETRY_DELAY).await;
                        continue;
                    }
                };
                let Ok(searching) = searches.clone().acquire_owned().await else { return };
                // After the accept, so that an idle listener holds no permit.
                let Ok(permit) = permits.clone().acquire_owned().await else { return };
                let served = serve(stream, searching);
                let mut connections = connections.borrow_mut();
                while connections.try_join_next().is_some() {}
                connections.spawn(async move {
                    served.await;
                    drop(permit);
                });
            }
        };
        AbortOnDrop::spawn(ctx, accepting, |_: &mut Self, (), _| {})
    }
}
