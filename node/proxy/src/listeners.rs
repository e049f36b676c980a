//! The threads of the proxy: one accepts connections, and each of the others serves its share of
//! them to their end.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    thread,
    time::Duration,
};

use node_os::companion;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Builder,
    sync::mpsc,
    task::{JoinSet, LocalSet},
};

use crate::{
    acceptor::{AcceptedConnection, AcceptedPeer, ConnectionAcceptor, QUEUE_MAX},
    client::ClientStream,
    connection,
    control::ProxySockets,
    pool::ConnectionPool,
    state::ProxyState,
    tls::TlsSettings,
    transport::{configure, detach},
};

const THREADS_MAX: usize = 16;

/// How long a peer may leave data unread.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The main thread's handle on the other threads.
pub(crate) struct ProxyListeners {
    pub(crate) sockets: ProxySockets,
    /// Passes copies of the sockets to the accepting thread.
    updates: mpsc::Sender<ProxySockets>,
}

impl ProxyListeners {
    /// Starts all threads. They are idle until [`Self::replace`] gives them sockets.
    pub(crate) fn start(state: &'static ProxyState) -> io::Result<Self> {
        let queues = start_serving_threads(state)?;

        let (updates, received) = mpsc::channel(1);
        start_thread(async move || {
            accept_on_newest_sockets(ConnectionAcceptor::new(state, queues), received).await
        })?;

        Ok(Self { sockets: ProxySockets::new(), updates })
    }

    /// Listens on these sockets only. Open connections continue.
    pub(crate) fn replace(&mut self, sockets: ProxySockets) -> io::Result<()> {
        // The names contain the addresses for clients, so equal names mean that nothing changes.
        if sockets.keys().eq(self.sockets.keys()) {
            return Ok(());
        }

        let mut copies = ProxySockets::new();
        for (name, socket) in &sockets {
            copies.insert(name.clone(), socket.try_clone()?);
        }
        self.updates.blocking_send(copies).map_err(io::Error::other)?;

        self.sockets = sockets;
        Ok(())
    }
}

/// Starts a thread for each processor, and returns their queues. Each thread has its own pool of
/// connections to tasks, so a request takes no lock.
fn start_serving_threads(
    state: &'static ProxyState,
) -> io::Result<Vec<mpsc::Sender<AcceptedConnection>>> {
    let tls = TlsSettings::new(move |host| state.routing.load().keys(host).cloned())?;
    let thread_count = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);

    let mut queues = Vec::new();
    for _ in 0..thread_count {
        let (queue, accepted) = mpsc::channel(QUEUE_MAX);
        let tls = tls.clone();
        start_thread(async move || {
            let pool = ConnectionPool::new(state, state.limit / thread_count);
            serve(pool, tls, accepted).await;
            Ok(())
        })?;
        queues.push(queue);
    }
    Ok(queues)
}

/// Runs a future on a thread with its own runtime. If the future fails or panics, the whole process
/// ends, so that the daemon starts a new proxy instead of keeping a proxy that lacks a thread.
fn start_thread(run: impl AsyncFnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let run_to_end = move || LocalSet::new().block_on(&runtime, run());

    thread::Builder::new().spawn(|| match catch_unwind(AssertUnwindSafe(run_to_end)) {
        // `run` succeeds only when its channel is closed. The thread that had the sender is then
        // already ending the process.
        Ok(Ok(())) => {}
        Ok(Err(error)) => companion::process::fail(&error),
        Err(_panic) => companion::process::fail(&io::Error::other("a thread has panicked")),
    })?;
    Ok(())
}

/// Accepts connections on the sockets of each update, until the next update replaces them.
async fn accept_on_newest_sockets(
    acceptor: Rc<ConnectionAcceptor>,
    mut updates: mpsc::Receiver<ProxySockets>,
) -> io::Result<()> {
    let mut accepting = JoinSet::new();
    while let Some(sockets) = updates.recv().await {
        accepting.shutdown().await;
        for (name, socket) in sockets {
            accepting.spawn_local(acceptor.clone().accept(name, TcpListener::from_std(socket)?));
        }
    }
    Ok(())
}

/// Serves each connection that the accepting thread passes to this thread.
async fn serve(
    pool: Rc<ConnectionPool>,
    tls: TlsSettings,
    mut accepted: mpsc::Receiver<AcceptedConnection>,
) {
    let state = pool.state;
    detach(pool.clone().close_unused());

    while let Some(AcceptedConnection { socket, peer }) = accepted.recv().await {
        let Ok(socket) = TcpStream::from_std(socket) else { continue };
        configure(&socket, STALL_TIMEOUT).ok();

        match peer {
            AcceptedPeer::Client(client) => {
                let stream = ClientStream { socket, client };
                detach(connection::serve(pool.clone(), tls.clone(), stream));
            }
            AcceptedPeer::Node(counted) => detach(async move {
                state.relay.serve(socket, state.limit).await.ok();
                drop(counted);
            }),
        }
    }
}
