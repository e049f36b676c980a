//! Stands in for the health check that a member of a group lacks: the member is ready once it listens as its fellows do.
//!
//! The node reports the ports of each ready member, and the leader tells a new task which of them to wait for. Otherwise an
//! update would stop the next member while this one is still starting.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::pending,
    time::Duration,
};

use actors_agent::agent::traits::ExecutorError;
use actors_runtime::supervision::ExponentialBackoff;
use protocol::{
    reason::{Sentence, StatusReason},
    wire,
};
use tokio::time::sleep;

use super::{TaskContainer, hidden_listeners::listeners_of};
use crate::{observed_container::ObservedContainer, plan::joins_host};

/// The pauses between two looks at the ports of a ready member. They grow also while the ports change, because each change is
/// written to the store.
const LOOK_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// The most ports in a status. The lowest ones count, because programs choose the high ones at random.
const PORTS_MAX: usize = 32;

/// The ports that one task has, and those that it should have.
#[derive(Default)]
pub(super) struct MemberPorts {
    /// The ports from the first assignment. Later assignments may include the ports of a newly elected leader.
    awaited: Vec<u32>,
    listening: RefCell<Vec<u32>>,
    looks: Cell<u32>,
}

impl MemberPorts {
    pub(super) fn new(task: &wire::Task) -> Self {
        // In the network of the host, the ports of all its programs would count.
        let awaited = if joins_host(task) { Vec::new() } else { task.awaited_ports.clone() };

        Self { awaited, ..Self::default() }
    }

    pub(super) fn awaits_any(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Returns the ports for the status of the task.
    pub(super) fn listening(&self) -> Vec<u32> {
        self.listening.borrow().clone()
    }

    fn next_pause(&self) -> Duration {
        LOOK_BACKOFF.delay(self.looks.get().saturating_add(1))
    }

    /// Returns whether the ports have changed.
    fn record(&self, ports: &BTreeSet<u32>) -> bool {
        let ports = Vec::from_iter(ports.iter().copied().take(PORTS_MAX));
        let has_changed = *self.listening.borrow() != ports;

        self.listening.replace(ports);
        self.looks.update(|looks| looks.saturating_add(1));
        has_changed
    }
}

impl TaskContainer {
    /// Returns a temporary error, which the status of the task shows, while a started member lacks a port of its fellows.
    pub(super) async fn await_member_ports(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        if container.has_health_check || !self.member_ports.awaits_any() {
            return Ok(());
        }

        let ports = self.listening_ports().await.unwrap_or_default();
        let awaited = &self.member_ports.awaited;
        let Some(missing) = awaited.iter().find(|port| !ports.contains(port)) else {
            self.member_ports.record(&ports);
            return Ok(());
        };

        let detail = format!(
            "{missing}, as the other members of its group do; if it need not, add a `healthcheck`"
        );
        Err(ExecutorError::Temporary(Sentence::new(StatusReason::NoListener, detail).to_string()))
    }

    /// Returns when a ready member has opened or closed a port.
    pub(super) async fn change_of_member_ports(&self) {
        let is_member = self.task.is_of_project() && !self.task.facts().group.is_empty();
        if !is_member || joins_host(&self.task) {
            return pending().await;
        }

        loop {
            sleep(self.member_ports.next_pause()).await;

            // A program that is about to end closes its ports, and its successor needs to know them.
            let ports = self.listening_ports().await.filter(|ports| !ports.is_empty());
            let ports =
                ports.unwrap_or_else(|| self.member_ports.listening().into_iter().collect());
            if self.member_ports.record(&ports) {
                return;
            }
        }
    }

    /// Returns `None` if the process has ended.
    async fn listening_ports(&self) -> Option<BTreeSet<u32>> {
        let listeners = listeners_of(self.main_process.current()?.identity.pid).await.ok()?;

        Some(listeners.iter().map(|listener| listener.port().into()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_whose_ports_keep_changing_is_reported_seldom() {
        let ports = MemberPorts::default();

        for port in 1..=10 {
            assert!(ports.record(&[port].into()));
        }

        assert_eq!(ports.next_pause(), LOOK_BACKOFF.max);
    }
}
