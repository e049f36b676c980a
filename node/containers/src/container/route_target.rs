//! Finds out whether the HTTP routes of a task reach its container, by connecting on the path that requests take.
//!
//! The task keeps starting until they do. Otherwise an update would replace a working task by one that answers no
//! request. Afterwards, its status has an obstacle for as long as a route does not reach it.

use std::{
    cell::{Cell, RefCell},
    future::pending,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use actors_agent::agent::traits::ExecutorError;
use futures_util::future::join_all;
use node_os::{blocking::spawn_blocking, listening_sockets};
use protocol::{
    http::readiness::{self, SUCCESSOR_LABEL, TARGET_TIMEOUT},
    reason::{Sentence, StatusReason},
    wire::{PortConfig, port_config::Protocol},
};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::TaskContainer;
use crate::observed_container::ObservedContainer;

/// For how long the targets are tried in quick succession. Afterwards the agent repeats the step every second.
const QUICK_START: Duration = Duration::from_secs(2);

/// The first pause between two attempts. Later ones grow, because each failure makes the kernel list its sockets.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// How long a connection may take. This allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_500);

/// How often the targets of a running task are tried: while all were reached, and after a failure.
const REACHED_INTERVAL: Duration = Duration::from_secs(15);
const FAILED_INTERVAL: Duration = Duration::from_secs(2);

/// After how many failures in a row a task that was reached has an obstacle. A server may close its port to reload.
const FAILURES_MAX: u32 = 3;

/// The result of one attempt on each target.
#[derive(Debug, Default)]
struct Probe {
    /// Why the first of the unreached targets was not reached.
    obstacle: Option<Sentence>,
    has_reached_any: bool,
}

/// What is known about the targets of one container.
#[derive(Debug, Default)]
pub(super) struct TargetWait {
    /// When the container was first seen running and healthy.
    since: Cell<Option<Instant>>,
    /// Since when the container has had an open port that its routes do not reach, but that other clients may use.
    has_other_port_since: Cell<Option<Instant>>,
    /// When the running task was last tried. `None` before that, and in a daemon that has only adopted it.
    probed_at: Cell<Option<Instant>>,
    failures: Cell<u32>,
    /// What the status of the running task says.
    obstacle: RefCell<Option<Sentence>>,
}

impl TargetWait {
    /// Begins the wait again, for the next run of the container.
    pub(super) fn reset(&self) {
        self.since.take();
        self.has_other_port_since.take();
        self.probed_at.take();
    }

    /// Records why the container is not ready. Obstacles describe only TCP, so a published port of another protocol is
    /// taken to be open.
    fn record(&self, obstacle: &Sentence, published: &[PortConfig], now: Instant) {
        let has_other_protocol = published.iter().any(|port| port.protocol() != Protocol::Tcp);
        let listens_elsewhere = obstacle.is(StatusReason::WrongTarget);
        let has_other_port = has_other_protocol || listens_elsewhere;

        let since = self.has_other_port_since.get().unwrap_or(now);
        self.has_other_port_since.set(has_other_port.then_some(since));
    }

    /// Records an attempt on a running task. Returns whether its obstacle has changed.
    fn record_probe(&self, obstacle: Option<Sentence>, now: Instant) -> bool {
        let is_first = self.probed_at.replace(Some(now)).is_none();
        let failures = if obstacle.is_some() { self.failures.get().saturating_add(1) } else { 0 };
        self.failures.set(failures);

        if !is_first && (1..FAILURES_MAX).contains(&failures) {
            return false;
        }
        self.obstacle.replace(obstacle.clone()) != obstacle
    }

    fn next_probe(&self) -> Instant {
        let interval = if self.failures.get() == 0 { REACHED_INTERVAL } else { FAILED_INTERVAL };
        self.probed_at.get().map_or_else(Instant::now, |last| last + interval)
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

    /// Returns a temporary error, which the status of the task shows, while a started container may not count as running.
    pub(super) async fn await_route_target(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let since = self.target_wait.since.get().unwrap_or_else(Instant::now);
        self.target_wait.since.set(Some(since));

        loop {
            let probe = self.probe(container).await;
            let Some(obstacle) = self.obstacle_to_start(&probe) else {
                self.remarks
                    .shown
                    .replace(Some(probe.obstacle.as_deref().unwrap_or_default().to_owned()));
                self.target_wait.record_probe(probe.obstacle, Instant::now());
                return Ok(());
            };

            let waited = since.elapsed();
            if waited >= QUICK_START {
                return Err(ExecutorError::Temporary(obstacle.to_string()));
            }
            sleep(FIRST_PAUSE.max(waited / 2)).await;
        }
    }

    /// Returns the obstacle of a probe, unless the task runs all the same for the sake of its other routes or ports.
    fn obstacle_to_start<'p>(&self, probe: &'p Probe) -> Option<&'p Sentence> {
        let obstacle = probe.obstacle.as_ref()?;
        let now = Instant::now();
        self.target_wait.record(obstacle, self.endpoint_ports(), now);

        let is_of_use = probe.has_reached_any || self.target_wait.has_expired(now);
        (!is_of_use || self.replaces_running_task()).then_some(obstacle)
    }

    /// Why a route does not reach the running task.
    pub(crate) fn route_obstacle(&self) -> Option<String> {
        self.target_wait.obstacle.borrow().as_ref().map(Sentence::to_string)
    }

    /// The same, also for a task that this daemon has adopted.
    pub(super) async fn known_route_obstacle(
        &self,
        container: &ObservedContainer,
    ) -> Option<String> {
        if self.target_wait.probed_at.get().is_none() {
            self.probe_running(container).await;
        }
        self.route_obstacle()
    }

    /// Returns when a route has stopped reaching the running task, or reaches it again.
    pub(super) async fn change_of_routes(&self, container: &ObservedContainer) {
        if self.route_targets().is_empty() {
            return pending().await;
        }

        loop {
            sleep_until(self.target_wait.next_probe()).await;
            if self.probe_running(container).await {
                return;
            }
        }
    }

    /// Tries the targets of the running task. Returns whether its obstacle has changed.
    async fn probe_running(&self, container: &ObservedContainer) -> bool {
        let probe = self.probe(container).await;
        self.target_wait.record_probe(probe.obstacle, Instant::now())
    }

    async fn probe(&self, container: &ObservedContainer) -> Probe {
        let targets = self.route_targets();
        if targets.is_empty() {
            return Probe::default();
        }
        let Some(address) = self.overlays().proxy_address(container) else {
            let obstacle =
                Sentence::new(StatusReason::WrongTarget, "it has not joined the ingress network");
            return Probe { obstacle: Some(obstacle), has_reached_any: false };
        };

        let reached =
            join_all(targets.iter().map(|target| accepts_connection(address, *target))).await;
        let obstacle = match reached.iter().position(|is_reached| !is_reached) {
            Some(first) => {
                let listeners = self.listeners().await.unwrap_or_default();
                Some(readiness::explain_refusal(targets[first], &listeners))
            }
            None => None,
        };

        Probe { obstacle, has_reached_any: reached.contains(&true) }
    }

    /// Returns the addresses on which the container listens. They only explain a failure, because gVisor hides them.
    async fn listeners(&self) -> Option<Vec<SocketAddr>> {
        let pid = self.main_process.current()?.identity.pid;
        let sockets =
            spawn_blocking(move || listening_sockets::of_process(pid)).await.ok()?.ok()?;

        Some(sockets.iter().map(|socket| socket.local_address).collect())
    }

    pub(super) fn endpoint_ports(&self) -> &[PortConfig] {
        self.task.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
    }

    fn replaces_running_task(&self) -> bool {
        let service = self.task.service_annotations.as_ref();
        service.is_some_and(|service| service.labels.contains_key(SUCCESSOR_LABEL))
    }
}

async fn accepts_connection(address: Ipv4Addr, target: u32) -> bool {
    let Ok(port) = u16::try_from(target) else { return false };

    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn no_listener() -> Sentence {
        readiness::obstacle(&[80], &[]).unwrap()
    }

    fn wrong_port() -> Sentence {
        readiness::obstacle(&[80], &["0.0.0.0:3000".parse().unwrap()]).unwrap()
    }

    #[test]
    fn running_task_has_an_obstacle_from_the_third_failure_to_the_next_success() {
        let wait = TargetWait::default();
        let now = Instant::now();
        wait.record_probe(None, now);

        let changes = [(); 4].map(|()| wait.record_probe(Some(no_listener()), now));

        assert_eq!(changes, [false, false, true, false]);
        assert!(wait.record_probe(None, now));
    }

    #[test]
    fn adopted_task_has_its_obstacle_at_once() {
        assert!(TargetWait::default().record_probe(Some(wrong_port()), Instant::now()));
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
