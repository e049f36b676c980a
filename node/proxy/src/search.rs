//! Finds a task for a request, or waits for one.
//!
//! The exchange holds the route and the counters of the request. A service sleeps while autoscaling
//! has left it without tasks.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use tokio::time::timeout;

use crate::{
    exchange::HttpExchange,
    logic::{
        answers::{NO_TASK, OVERLOADED, ProxyAnswer},
        selection::{Suitability, TaskGroup, select},
        waiting::{check_wait, retry_delay},
    },
    routing::TaskBackend,
};

/// How many requests wait for one service.
const WAITING_MAX: usize = 1024;

/// Selects a task of the route that has not been `tried`. Canaries get their share of requests.
pub(crate) fn select_backend(
    exchange: &HttpExchange,
    tried: &[Arc<TaskBackend>],
) -> Option<Arc<TaskBackend>> {
    let random = || exchange.pool.random();
    let wanted_group = match &exchange.route.measured {
        Some(service) => TaskGroup::draw(service.canary_share, random()),
        // Without canaries, all tasks count as old.
        None => TaskGroup::Old,
    };

    let suitability = |backend: &Arc<TaskBackend>| {
        let was_tried = tried.iter().any(|other| Arc::ptr_eq(other, backend));
        if was_tried { Suitability::Excluded } else { backend.suitability(wanted_group) }
    };
    select(&exchange.route.backends, random, suitability, |backend| backend.requests.get()).cloned()
}

/// Wakes the service if it sleeps, pauses for a moment, and gives the exchange the newest version
/// of its route. Fails if further waiting is in vain.
pub(crate) async fn wait_for_tasks(exchange: &mut HttpExchange) -> Result<(), ProxyAnswer> {
    let state = exchange.pool.state;
    let route = &exchange.route;
    let _waiting = route.service.waiting.add();
    if route.service.waiting.get() > WAITING_MAX {
        return Err(OVERLOADED);
    }

    let mut routing_changes = state.changes.subscribe();
    if let Some(service) = &route.measured
        && service.is_asleep
    {
        // Only the first waiting request tells the daemon.
        let was_demanded = service.is_demanded.swap(true, Relaxed);
        if !was_demanded {
            state.announce_demand();
        }
    }
    timeout(retry_delay(route.newest_task_age()), routing_changes.changed()).await.ok();

    refresh_route(exchange)?;
    let route = &exchange.route;
    check_wait(exchange.start.elapsed(), route.search_timeout(), route.newest_task_age())
}

/// Replaces the route of the exchange with its newest version. Fails if the route is gone, or no
/// longer has the protocol for which the request was rewritten.
fn refresh_route(exchange: &mut HttpExchange) -> Result<(), ProxyAnswer> {
    let routing = exchange.pool.state.routing.load();
    let known = &exchange.route;
    let newest = routing.route(&known.spec, &known.service.id).ok_or(NO_TASK)?;
    if newest.spec.h2c != known.spec.h2c {
        return Err(NO_TASK);
    }

    exchange.route = newest.clone();
    Ok(())
}
