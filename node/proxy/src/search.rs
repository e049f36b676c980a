//! Finds a task for a request, or waits for one.
//!
//! The exchange holds the route and the counters of the request. A service sleeps while autoscaling
//! has left it without tasks.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use tokio::time::{Instant, timeout};

use crate::{
    exchange::HttpExchange,
    logic::{
        answers::{NO_TASK, OVERLOADED, ProxyAnswer},
        selection::{Suitability, TaskGroup, select},
        visitors::Visitor,
        waiting::{check_wait, retry_delay},
    },
    routing::{BackendKey, ServedRoute, TaskBackend},
};

/// How many requests wait for one service.
const WAITING_MAX: usize = 1024;

/// The tasks that a request is meant for. Others get it only if these fail.
#[derive(Clone, Copy)]
enum WantedTasks {
    Group(TaskGroup),
    Version(u64),
    /// The versions that are older than this one.
    Before(u64),
}

impl WantedTasks {
    /// Returns the tasks that have served a visitor so far, if some of them are left.
    fn of_visitor(visitor: &Visitor, route: &ServedRoute) -> Option<Self> {
        let arriving_version = route.arriving_version?;
        let assigned = visitor.assignment.map(|assignment| Self::Version(assignment.version));
        // A page whose visitor has no current cookie was loaded before the update began.
        let of_open_page = visitor.continues_page.then_some(Self::Before(arriving_version));

        let is_left = |wanted: &Self| {
            route.backends.iter().any(|backend| wanted.include(&backend.key, route))
        };
        assigned.filter(is_left).or(of_open_page.filter(is_left))
    }

    fn include(self, task: &BackendKey, route: &ServedRoute) -> bool {
        match self {
            Self::Group(group) => task.group == group,
            Self::Version(version) => task.version == version && route.has_share(task.group),
            Self::Before(version) => task.version != version && route.has_share(task.group),
        }
    }
}

/// Selects a task of the route that has not been `tried`. Known visitors stay with their task or version. Of the other
/// requests, canaries get their share.
pub(crate) fn select_backend(
    exchange: &HttpExchange,
    tried: &[Arc<TaskBackend>],
) -> Option<Arc<TaskBackend>> {
    let route = &*exchange.route;
    let visitor = exchange.visitor.as_ref();
    let was_tried =
        |backend: &Arc<TaskBackend>| tried.iter().any(|other| Arc::ptr_eq(other, backend));
    if let Some(backend) = visitor.and_then(|visitor| assigned_backend(visitor, route))
        && !was_tried(backend)
    {
        return Some(backend.clone());
    }

    let random = || exchange.pool.random();
    let wanted = match visitor.and_then(|visitor| WantedTasks::of_visitor(visitor, route)) {
        Some(wanted) => wanted,
        None if route.measured.is_some() => {
            WantedTasks::Group(TaskGroup::draw(route.canary_share(), random()))
        }
        // Without canaries, all tasks count as old.
        None => WantedTasks::Group(TaskGroup::Old),
    };

    let suitability = |backend: &Arc<TaskBackend>| {
        if was_tried(backend) {
            Suitability::Excluded
        } else {
            backend.suitability(|key| wanted.include(key, route))
        }
    };
    select(&route.backends, random, suitability, |backend| backend.requests.get()).cloned()
}

/// Returns the task that a visitor's cookie names, if the route has affinity and the task may get traffic. A recent failure
/// of another request does not count, because the task may have the visitor's session.
fn assigned_backend<'r>(visitor: &Visitor, route: &'r ServedRoute) -> Option<&'r Arc<TaskBackend>> {
    let tag = visitor.assignment?.task.filter(|_| route.spec.affinity)?;
    let backend = route.backends.iter().find(|backend| backend.tag == tag)?;

    (route.has_share(backend.key.group) && !backend.has_left.load(Relaxed)).then_some(backend)
}

/// Wakes the service if it sleeps, pauses for a moment, and gives the exchange the newest version
/// of its route. Fails if further waiting is in vain.
pub(crate) async fn wait_for_tasks(
    exchange: &mut HttpExchange,
    search_start: Instant,
) -> Result<(), ProxyAnswer> {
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
    check_wait(search_start.elapsed(), route.search_timeout(), route.newest_task_age())
}

/// Replaces the route of the exchange with its newest version. Fails if the route is gone, or no
/// longer has the protocol for which the request was rewritten.
fn refresh_route(exchange: &mut HttpExchange) -> Result<(), ProxyAnswer> {
    let routing = exchange.pool.state.routing.load();
    let known = &exchange.route;
    let newest = routing.route(&known.spec, &known.service.id).ok_or(NO_TASK)?;
    let mut variants = [newest].into_iter().chain(&newest.for_websockets);
    let with_same_protocol = variants.find(|route| route.spec.h2c == known.spec.h2c);

    exchange.route = with_same_protocol.ok_or(NO_TASK)?.clone();
    Ok(())
}
