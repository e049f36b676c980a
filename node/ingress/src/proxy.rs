//! The actor that owns the listeners and the connections of published ports.

use std::{
    cell::RefCell, collections::BTreeMap, io, net::SocketAddr, pin::pin, rc::Rc, sync::Arc,
    time::Duration,
};

use actix::{Actor, Context, Handler, Message};
use actors_agent::{agent::AbortOnDrop, published_ports::listeners::wanted_ports};
use actors_runtime::supervised;
use futures_util::{Stream, StreamExt};
use network::PORT_TAKEN;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
    time::sleep,
};
use tokio_stream::wrappers::TcpListenerStream;

use super::{
    client::PortClients,
    relay,
    sockets::{self, LISTEN_RETRY_DELAY},
    state::IngressState,
};

/// The delay after a failed accept, which usually means that no descriptors are left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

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
        let streams = sockets::clients(SocketAddr::new(self.state.config.ip, port))?;
        let mut clients = PortClients::new(self.state.clone(), port);
        let accepting = self.accept(streams, async move |stream| clients.admit(stream).await, ctx);
        self.listeners.insert(port, accepting);
        Ok(())
    }

    fn start_relay(&mut self, ctx: &mut Context<Self>) -> io::Result<()> {
        if let (None, Some(socket)) = (&self.relay, self.state.relay.get()) {
            let streams = TcpListenerStream::new(TcpListener::from_std(socket.try_clone()?)?);
            let state = self.state.clone();
            let requests = Arc::new(Semaphore::new(state.sockets_max));
            let admit = async move |stream| relay::admit(&state, &requests, stream).await;
            self.relay = Some(self.accept(streams, admit, ctx));
        }
        Ok(())
    }

    /// Serves the connections of a listener. `admit` waits until there is room for one, and returns the
    /// future that serves it. Further ones wait in the backlog.
    fn accept<F: Future<Output = ()> + Send + 'static>(
        &self,
        streams: impl Stream<Item = io::Result<TcpStream>> + 'static,
        mut admit: impl AsyncFnMut(TcpStream) -> F + 'static,
        ctx: &mut Context<Self>,
    ) -> AbortOnDrop {
        let connections = self.connections.clone();
        let accepting = async move {
            let mut streams = pin!(streams);
            while let Some(accepted) = streams.next().await {
                let served = match accepted {
                    Ok(stream) => admit(stream).await,
                    Err(error) => {
                        tracing::warn!(listener = "ingress", %error, "accept failed, retrying");
                        sleep(ACCEPT_RETRY_DELAY).await;
                        continue;
                    }
                };
                let mut connections = connections.borrow_mut();
                while connections.try_join_next().is_some() {}
                connections.spawn(served);
            }
        };
        AbortOnDrop::spawn(ctx, accepting, |_: &mut Self, (), _| {})
    }
}
