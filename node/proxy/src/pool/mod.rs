//! The connections of one thread to tasks.

mod connection;
mod early_answer;
mod task_tls;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use rand::{RngExt, rngs::StdRng};
use tokio::time::{Instant, timeout};

pub(crate) use self::connection::{BackendConnection, ConnectionReuse};
use crate::{routing::TaskBackend, state::ProxyState};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const TASK_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct ConnectionPool {
    pub(crate) state: &'static ProxyState,
    /// The idle connections of HTTP/1 and all connections of HTTP/2, by the identity of their task.
    available: RefCell<BTreeMap<*const TaskBackend, Vec<BackendConnection>>>,
    /// The number of connections in `available`.
    count: Cell<usize>,
    count_max: usize,
    random: RefCell<StdRng>,
}

impl ConnectionPool {
    /// Creates an empty pool that keeps at most `count_max` connections.
    pub(crate) fn new(state: &'static ProxyState, count_max: usize) -> Rc<Self> {
        Rc::new(Self {
            state,
            available: RefCell::default(),
            count: Cell::new(0),
            count_max,
            random: rand::make_rng::<StdRng>().into(),
        })
    }

    /// Draws a number from this thread's generator, for the selection of tasks.
    pub(crate) fn random(&self) -> usize {
        self.random.borrow_mut().random_range(0..=usize::MAX)
    }

    /// Sweeps the pool regularly, and at once after a change of the routing, because a task that
    /// has left its route waits for the end of its connections before it stops.
    pub(crate) async fn close_unused(self: Rc<Self>) {
        let mut routing_changes = self.state.changes.subscribe();
        loop {
            timeout(SWEEP_INTERVAL, routing_changes.changed()).await.ok();
            self.sweep(Instant::now());
        }
    }

    /// Drops the connections that are unusable or long idle. A proxy that has been replaced or
    /// stopped drops all connections, because it no longer learns which tasks leave their routes.
    fn sweep(&self, now: Instant) {
        let mut available = self.available.borrow_mut();
        if self.state.is_retiring.load(Relaxed) {
            available.clear();
        }

        for connections in available.values_mut() {
            connections.retain(|connection| {
                connection.is_usable() && now - connection.used_at < TASK_IDLE_TIMEOUT
            });
        }
        available.retain(|_, connections| !connections.is_empty());

        self.count.set(available.values().map(Vec::len).sum());
    }

    /// Returns the newest connection to a task that can take a request. A connection of HTTP/2
    /// also stays in the pool, for other requests.
    pub(crate) fn take(
        &self,
        backend: &Arc<TaskBackend>,
        reuse: ConnectionReuse,
        now: Instant,
    ) -> Option<BackendConnection> {
        let mut available = self.available.borrow_mut();
        let connections = available.get_mut(&Arc::as_ptr(backend))?;
        let position =
            connections.iter().rposition(|connection| connection.can_take_request(reuse, now))?;

        if let Some(shared) = connections[position].share(now) {
            return Some(shared);
        }
        self.count.update(|count| count - 1);
        Some(connections.remove(position))
    }

    /// Takes a connection of HTTP/1 back after its response. That is safe after a broken transfer
    /// too: hyper reports the connection as ready only if the request and the response were
    /// complete. A connection of HTTP/2 has never left the pool.
    pub(crate) fn put(&self, mut connection: BackendConnection) {
        if !connection.backend.key.protocol.is_http2 {
            connection.used_at = Instant::now();
            connection.is_new = false;
            self.add(connection);
        }
    }

    /// Keeps a connection for later requests, unless it is unusable or the pool is full.
    fn add(&self, connection: BackendConnection) {
        if !connection.is_usable() || self.count.get() >= self.count_max {
            return;
        }

        let backend = Arc::as_ptr(&connection.backend);
        self.available.borrow_mut().entry(backend).or_default().push(connection);
        self.count.update(|count| count + 1);
    }

    /// Opens a connection, or records in `backend` why that fails. A connection of HTTP/2 also
    /// enters the pool at once, so that other requests can share it.
    pub(crate) async fn connect(&self, backend: &Arc<TaskBackend>) -> Option<BackendConnection> {
        let opening = timeout(CONNECT_TIMEOUT, BackendConnection::open(&self.state.relay, backend));
        let mut connection = match opening.await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(connection) => connection,
            Err(error) => {
                backend.record_failed_connect(&error);
                return None;
            }
        };

        if let Some(shared) = connection.share(connection.used_at) {
            self.add(shared);
        }
        Some(connection)
    }
}
