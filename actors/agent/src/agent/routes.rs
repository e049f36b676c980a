//! Receives the routes of published ports from a manager, while a session is open. In the other direction, asks the
//! manager to wake the services that are scaled to zero while HTTP requests wait for them.
//!
//! Such a route leads from a published port to the tasks that serve it. The same updates carry the *HTTP
//! routes*, which lead from a host and a path to a service.

use std::time::Duration;

use futures_util::StreamExt;
use protocol::swarm::{HttpTable, ProxyStatus, RouteUpdate};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::traits::{Manager, ManagerStream};
use crate::published_ports::{
    callers::RelayCallers,
    table::{RouteTable, apply_update},
};

/// The delay before a manager that has failed to send routes is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a call that wakes services may take.
const WAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks a manager to wake the sleeping services (scaled to zero) for which the proxy holds
/// requests. A failed call needs no retry, because the proxy reports these services again every
/// second.
pub(super) async fn wake_requested_services(
    manager: &dyn Manager,
    mut status: watch::Receiver<ProxyStatus>,
) {
    // Requests may have arrived before this session.
    status.mark_changed();
    while status.changed().await.is_ok() {
        let demanded = status.borrow_and_update().demanded.clone();
        if !demanded.is_empty() {
            timeout(WAKE_TIMEOUT, manager.wake(demanded)).await.ok();
        }
    }
}

/// Applies the HTTP part of an update to the table of the proxy.
fn apply_http_update(http: &watch::Sender<Option<HttpTable>>, update: &mut RouteUpdate) {
    if let Some(changes) = update.http.take() {
        http.send_modify(|table| table.get_or_insert_default().apply(changes, &update.leader_ip));
    }
}

/// Passes on what a manager sends: the routes of published ports to `table`, the addresses that may call this
/// node's relay to `callers`, and the HTTP routes to `http`. These channels keep their last values when this
/// future is dropped, so traffic continues while the node has no manager.
pub(super) async fn follow_routes(
    listen: impl Fn() -> ManagerStream<RouteUpdate>,
    table: watch::Sender<RouteTable>,
    callers: watch::Sender<RelayCallers>,
    http: watch::Sender<Option<HttpTable>>,
) {
    let mut updates = listen();
    while let Some(update) = updates.next().await {
        match update {
            Ok(mut update) => {
                callers.send_if_modified(|callers| callers.apply(&update));
                apply_http_update(&http, &mut update);
                table.send_modify(|table| apply_update(table, update));
            }
            Err(error) => {
                tracing::debug!(%error, "routes interrupted, retrying");
                sleep(RETRY_DELAY).await;
                updates = listen();
            }
        }
    }

    // Routes that no manager removes would keep their ports from later tasks.
    table.send_if_modified(|table| !std::mem::take(table).is_empty());
    callers.send_replace(RelayCallers::default());
    tracing::info!("manager has no routes for published ports");
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;
    use crate::published_ports::table::Route;

    /// The empty stream stands for a manager that does not offer routes at all, such as Docker's.
    #[tokio::test]
    async fn routes_are_forgotten_under_a_manager_that_has_none() {
        let table = watch::Sender::new(RouteTable::from([(80, Route::default())]));
        let no_routes = || stream::empty().boxed_local();
        let callers = watch::Sender::default();
        let http = watch::Sender::default();

        follow_routes(no_routes, table.clone(), callers, http).await;

        assert!(table.borrow().is_empty());
    }
}
