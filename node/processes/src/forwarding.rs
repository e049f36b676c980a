//! Connects a task to the proxy: gives it own ports, opens them before it starts, and drains them
//! before it stops.

use std::{
    collections::BTreeMap, convert::Infallible, future::pending, io, net::SocketAddr, rc::Rc,
    time::Duration,
};

use actors_agent::{
    agent::traits::ExecutorError,
    published_ports::task_ports::{TaskListener, TaskPort, task_ports},
};
use actors_runtime::supervision::ExponentialBackoff;
use node_ingress::Ingress;
use node_os::blocking::spawn_blocking;
use node_shim::{Exit, ProcessSpec, Started, TaskDirectory};
use protocol::{id::TaskId, wire};
use tokio::time::sleep;

use super::{
    Shared,
    listening::{ListenerQuery, find_listeners},
};

/// The intervals between two searches for the sockets of a task that does not listen yet. Each is a
/// multiple of the shorter ones, so that tasks of different ages share probes.
const SEARCH_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(16), max: Duration::from_millis(2048) };

/// Selects the own ports of a new task. Ports with the same variable get the same one.
pub(super) fn add_own_ports(
    process: &mut ProcessSpec,
    task: &wire::Task,
    ingress: &Ingress,
) -> Result<(), ExecutorError> {
    let mut variables = BTreeMap::new();
    for port in task_ports(task.spec.as_ref(), task.endpoint.as_ref()) {
        let own = variables.get(&port.variable).copied().or_else(|| ingress.free_port());
        let own = own.ok_or_else(|| {
            ExecutorError::Temporary(format!("no free port for {} on this node", port.variable))
        })?;
        process.own_ports.insert(port.key(), own.into());
        variables.insert(port.variable, own);
    }
    process.environment.extend(variables.iter().map(|(name, own)| format!("{name}={own}")));
    Ok(())
}

/// The relays of this node through which other nodes reach a task.
#[derive(Clone, Copy, Default)]
pub(super) struct TaskRelays {
    pub(super) published_ports: Option<SocketAddr>,
    pub(super) http_routes: Option<SocketAddr>,
}

impl TaskRelays {
    /// Returns the relays that the ports of a task need. An unavailable relay is only logged, so
    /// that the task still runs.
    fn of(task_id: &str, ports: &[TaskPort], ingress: &Ingress) -> Self {
        let warn = |error: &io::Error| {
            tracing::warn!(task_id, %error, "relay unavailable, task gets no connections");
        };

        let mut relays = Self::default();
        if ports.iter().any(|port| !port.is_http()) {
            relays.published_ports = ingress.relay().inspect_err(warn).ok();
        }
        if ports.iter().any(TaskPort::is_http) {
            relays.http_routes = ingress.http_relay().inspect_err(warn).ok();
        }
        relays
    }
}

/// The forwarded ports of one task.
pub(super) struct TaskForwarding {
    ingress: Ingress,
    id: TaskId,
    ports: Vec<TaskPort>,
    grace_period: Duration,
    relays: TaskRelays,
    directory: TaskDirectory,
    shared: Rc<Shared>,
}

impl TaskForwarding {
    /// Returns the forwarding for the published ports and the HTTP routes of a task; `None` if it
    /// has neither, or if the node has no proxy.
    pub(super) fn of(
        task: &wire::Task,
        process: &ProcessSpec,
        directory: &TaskDirectory,
        shared: &Rc<Shared>,
    ) -> Option<Self> {
        let mut ports = task_ports(task.spec.as_ref(), task.endpoint.as_ref());
        let ingress = shared.config.ingress.clone().filter(|_| !ports.is_empty())?;
        for port in &mut ports {
            let own = process.own_ports.get(&port.key());
            port.own = own.and_then(|own| u16::try_from(*own).ok());
            if port.own.is_none() {
                port.listener = TaskListener::Unknown;
            }
        }

        let relays = TaskRelays::of(&task.id, &ports, &ingress);
        Some(Self {
            id: task.id.as_str().into(),
            ports,
            grace_period: Duration::from_millis(process.grace_period_ms),
            relays,
            directory: directory.clone(),
            shared: shared.clone(),
            ingress,
        })
    }

    /// Returns the relays for the status of the task, or `None` if the task has ended. The next
    /// daemon may have other relay addresses, which must not change the status of an ended task.
    pub(super) fn relays(&self) -> Option<TaskRelays> {
        let has_ended = matches!(self.directory.read::<Exit>(), Ok(Some(_)));
        if has_ended { None } else { Some(self.relays) }
    }

    /// Runs an operation while the task takes connections, and closes its ports if the task fails.
    pub(super) async fn while_open(
        &self,
        operation: impl Future<Output = Result<(), ExecutorError>>,
    ) -> Result<(), ExecutorError> {
        self.ingress.open(&self.id, &self.ports).await;
        let result = tokio::select! {
            biased;
            result = operation => result,
            never = self.search_listeners() => match never {},
        };
        if matches!(result, Err(ExecutorError::Exit { .. } | ExecutorError::Failed(_))) {
            self.close();
        }
        result
    }

    /// Waits for the end of the task's connections, at most for its grace period.
    pub(super) async fn drain(&self) {
        self.ingress.drain(&self.id, self.grace_period).await;
    }

    /// Tells the proxy that the task has ended.
    pub(super) fn close(&self) {
        self.ingress.close(&self.id);
    }

    /// Tells the proxy where the task listens, as soon as it does.
    async fn search_listeners(&self) -> Infallible {
        let mut unknown = self.ports.clone();
        unknown.retain(|port| port.listener == TaskListener::Unknown);
        let (mut searches, mut main) = (0_u32, None);
        while !unknown.is_empty() {
            searches = searches.saturating_add(1);
            let interval = SEARCH_BACKOFF.delay(searches);
            main = main.or_else(|| Some(self.directory.read::<Started>().ok()??.main?.pid));
            let Some(main) = main else {
                sleep(interval).await;
                continue;
            };
            let probe = async |queries: Vec<ListenerQuery>| {
                let permit = self.shared.files.work().await;
                let found = spawn_blocking(move || {
                    let _permit = permit;
                    find_listeners(&queries)
                });
                found.await.unwrap_or_default()
            };
            let query = ListenerQuery { main, ports: unknown.clone() };
            for (key, listener) in self.shared.listeners.ask(query, interval, probe).await {
                self.ingress.set_listener(&self.id, key, listener);
                unknown.retain(|port| port.key() != key);
            }
        }
        pending().await
    }
}
