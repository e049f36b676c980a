//! Keeps a task with HTTP routes starting until its container listens on one of their targets. Otherwise an update
//! would replace a working task by one that answers no request.

use std::{net::SocketAddr, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use node_os::listening_sockets;
use protocol::http::readiness::{self, SUCCESSOR_LABEL, TARGET_TIMEOUT};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::TaskContainer;

/// For how long the sockets are read in quick succession. Afterwards the agent repeats the step every second.
const QUICK_START: Duration = Duration::from_secs(2);

/// The first pause between two looks. Later ones grow, because each look makes the kernel walk all its connections.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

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
        let since = *self.awaits_target_since.get_or_init(Instant::now);

        loop {
            // The engine may be on another machine, so that its sockets cannot be seen.
            let Some(pid) = self.visible_pid() else { return Ok(()) };
            let Some(listeners) = listeners_of(pid).await else { return self.without_sockets() };
            let Some(obstacle) = readiness::obstacle(self.route_targets(), &listeners) else {
                return Ok(());
            };

            let waited = since.elapsed();
            if waited >= TARGET_TIMEOUT && !self.replaces_running_task() {
                return Ok(());
            }
            if waited >= QUICK_START {
                return Err(ExecutorError::Temporary(obstacle));
            }
            sleep(FIRST_PAUSE.max(waited / 2)).await;
        }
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

/// Returns the addresses on which the programs in the container of a process listen.
async fn listeners_of(pid: i32) -> Option<Vec<SocketAddr>> {
    let sockets = spawn_blocking(move || listening_sockets::of_process(pid)).await.ok()?.ok()?;

    Some(sockets.iter().map(|socket| socket.local_address).collect())
}
