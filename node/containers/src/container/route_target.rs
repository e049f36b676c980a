//! Keeps a task with HTTP routes starting until its container listens on one of their targets. Otherwise an update
//! would replace a working task by one that answers no request.

use std::{
    cell::{Cell, OnceCell},
    net::SocketAddr,
    time::Duration,
};

use actors_agent::agent::traits::ExecutorError;
use node_os::listening_sockets;
use protocol::{
    http::readiness::{self, SUCCESSOR_LABEL, TARGET_TIMEOUT, WRONG_TARGET},
    wire::{PortConfig, port_config::Protocol},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::TaskContainer;

/// For how long the sockets are read in quick succession. Afterwards the agent repeats the step every second.
const QUICK_START: Duration = Duration::from_secs(2);

/// The first pause between two looks. Later ones grow, because each look makes the kernel walk all its connections.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// How long an engine may take to notice the end of a container.
const EXIT_NOTICE_TIMEOUT: Duration = Duration::from_secs(10);

/// The times that limit the wait of one container for its target.
#[derive(Debug, Default)]
pub(super) struct TargetWait {
    /// When the container was first seen running and healthy.
    since: OnceCell<Instant>,
    /// Since when the container has had an open port that its routes do not reach, but that other clients may use.
    has_other_port_since: Cell<Option<Instant>>,
}

impl TargetWait {
    /// Records why the container is not ready. Obstacles describe only TCP, so a published port of another protocol is
    /// taken to be open.
    fn record(&self, obstacle: &str, published: &[PortConfig], now: Instant) {
        let has_other_protocol = published.iter().any(|port| port.protocol() != Protocol::Tcp);
        let has_other_port = has_other_protocol || obstacle.starts_with(WRONG_TARGET);

        let since = self.has_other_port_since.get().unwrap_or(now);
        self.has_other_port_since.set(has_other_port.then_some(since));
    }

    fn has_expired(&self, now: Instant) -> bool {
        self.has_other_port_since.get().is_some_and(|since| now - since >= TARGET_TIMEOUT)
    }
}

impl TaskContainer {
    /// The ports to which the routes of the service lead.
    pub(super) fn route_targets(&self) -> &[u32] {
        self.task.spec.as_ref().map_or(&[], |spec| &spec.http_targets)
    }

    /// Returns a temporary error, which the status of the task shows, while a running container has no open target.
    pub(super) async fn await_route_target(&self) -> Result<(), ExecutorError> {
        if self.route_targets().is_empty() {
            return Ok(());
        }
        let since = *self.target_wait.since.get_or_init(Instant::now);

        loop {
            let Some(pid) = self.visible_pid() else { return without_process(since.elapsed()) };
            let Some(listeners) = listeners_of(pid).await else { return self.without_sockets() };
            let Some(obstacle) = readiness::obstacle(self.route_targets(), &listeners) else {
                return Ok(());
            };

            let now = Instant::now();
            self.target_wait.record(&obstacle, self.endpoint_ports(), now);
            if self.target_wait.has_expired(now) && !self.replaces_running_task() {
                return Ok(());
            }

            let waited = since.elapsed();
            if waited >= QUICK_START {
                return Err(ExecutorError::Temporary(obstacle));
            }
            sleep(FIRST_PAUSE.max(waited / 2)).await;
        }
    }

    fn endpoint_ports(&self) -> &[PortConfig] {
        self.task.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
    }

    fn visible_pid(&self) -> Option<i32> {
        self.process.borrow().as_ref().map(|process| process.identity.pid)
    }

    /// The result for a container whose sockets cannot be read. If it has just ended, the next attempt reports how.
    fn without_sockets(&self) -> Result<(), ExecutorError> {
        let is_alive =
            self.process.borrow().as_ref().is_some_and(|main| main.identity.is_running());
        if is_alive {
            return Ok(());
        }
        Err(ExecutorError::Temporary("the container has ended before it listened".to_owned()))
    }

    fn replaces_running_task(&self) -> bool {
        let service = self.task.service_annotations.as_ref();
        service.is_some_and(|service| service.labels.contains_key(SUCCESSOR_LABEL))
    }
}

/// The result for a container that runs according to its engine, but whose process was never found. Usually it has
/// crashed at once. If the engine reports no end, the engine is on another machine, whose sockets cannot be seen.
fn without_process(waited: Duration) -> Result<(), ExecutorError> {
    if waited >= EXIT_NOTICE_TIMEOUT {
        return Ok(());
    }
    Err(ExecutorError::Temporary("checking that the container keeps running".to_owned()))
}

/// Returns the addresses on which the programs in the container of a process listen.
async fn listeners_of(pid: i32) -> Option<Vec<SocketAddr>> {
    let sockets = spawn_blocking(move || listening_sockets::of_process(pid)).await.ok()?.ok()?;

    Some(sockets.iter().map(|socket| socket.local_address).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn no_listener() -> String {
        readiness::obstacle(&[80], &[]).unwrap()
    }

    fn wrong_port() -> String {
        readiness::obstacle(&[80], &["0.0.0.0:3000".parse().unwrap()]).unwrap()
    }

    #[test]
    fn container_that_listens_nowhere_keeps_waiting() {
        let wait = TargetWait::default();
        let start = Instant::now();

        wait.record(&no_listener(), &[], start);

        assert!(!wait.has_expired(start + TARGET_TIMEOUT * 10));
    }

    #[test]
    fn timeout_begins_when_a_slow_container_opens_the_wrong_port() {
        let wait = TargetWait::default();
        let start = Instant::now();
        let opened = start + TARGET_TIMEOUT * 2;

        wait.record(&no_listener(), &[], start);
        wait.record(&wrong_port(), &[], opened);
        wait.record(&wrong_port(), &[], opened + TARGET_TIMEOUT / 2);

        assert!(!wait.has_expired(opened));
        assert!(wait.has_expired(opened + TARGET_TIMEOUT));
    }

    #[test]
    fn port_that_has_closed_again_does_not_limit_the_wait() {
        let wait = TargetWait::default();
        let start = Instant::now();

        wait.record(&wrong_port(), &[], start);
        wait.record(&no_listener(), &[], start + TARGET_TIMEOUT / 2);

        assert!(!wait.has_expired(start + TARGET_TIMEOUT * 10));
    }

    #[test]
    fn published_udp_port_limits_the_wait() {
        let wait = TargetWait::default();
        let start = Instant::now();
        let udp = PortConfig { protocol: Protocol::Udp.into(), ..Default::default() };

        wait.record(&no_listener(), &[udp], start);

        assert!(wait.has_expired(start + TARGET_TIMEOUT));
    }
}
