//! What dashboards and metrics show of a cluster. The service monitor runs on every manager: it counts restarts,
//! and on the leader logs the services that lose their last task.

pub mod logic;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler, clock::sleep, fut::wrap_future};
use actors_runtime::{supervised, supervision::Address};
use actors_state::{
    raft::{LeaderLocation, RaftGroup},
    store::{Store, StoreEvent},
};
use arc_swap::ArcSwap;
use prost_types::Timestamp;

use self::logic::{outages::OutageDetector, restarts::RestartCounts};

/// The pause after an event. Without it, every write would wake one more thread of every manager.
const PAUSE: Duration = Duration::from_millis(10);

/// The counts of the monitor, for readers on any thread.
pub type SharedRestarts = Arc<ArcSwap<RestartCounts>>;

/// The actor that follows the tasks of all services.
pub struct ServiceMonitor {
    group: RaftGroup,
    restarts: SharedRestarts,
    outages: OutageDetector,
    /// Earlier changes come from the log that the manager reads at its start.
    started_at: Timestamp,
}

supervised!(ServiceMonitor, mailbox = 4);

impl ServiceMonitor {
    /// Creates the monitor, and subscribes it to the store.
    pub fn new(
        store: &Store,
        group: RaftGroup,
        restarts: SharedRestarts,
        started_at: Timestamp,
        own: &Address<Self>,
    ) -> Self {
        store.subscribe("service-monitor", own.recipient());
        Self { group, restarts, outages: OutageDetector::default(), started_at }
    }
}

impl Actor for ServiceMonitor {
    type Context = Context<Self>;
}

impl Handler<StoreEvent> for ServiceMonitor {
    type Result = ();

    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) {
        ctx.wait(wrap_future(sleep(PAUSE)));
        let mut restarts = RestartCounts::clone(&self.restarts.load());
        restarts.record(&event, self.started_at);
        self.restarts.store(Arc::new(restarts));
        for service in self.outages.record(&event) {
            if self.group.status().leader() == LeaderLocation::Local {
                tracing::warn!(service = service.name(), service_id = %service.id, "service has no running task");
            }
        }
    }
}
