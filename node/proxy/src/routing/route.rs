//! A route, and what it shares with the other routes of its service.
//!
//! A service sleeps while autoscaling has left it without tasks. A request wakes the service.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use protocol::swarm::{HttpRoute, HttpService};

use super::{backend::TaskBackend, guard::RouteGuard};
use crate::{
    canaries::CanaryCounters,
    load::ServiceActivity,
    logic::{
        restrictions::RestrictedRoute,
        selection::TaskGroup,
        waiting::{SEARCH_TIMEOUT, WAKE_TIMEOUT},
    },
    traffic::{Gauge, RouteCounters},
};

/// What the routes of a service share, across versions of the table.
#[derive(Default)]
pub(crate) struct RoutedService {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) cookie_name: String,
    pub(crate) requests: Gauge,
    /// The requests that wait for a task.
    pub(crate) waiting: Gauge,
}

/// What the routes of a service with canaries or autoscaling share, in one version of the table.
pub(crate) struct MeasuredService {
    pub(crate) canaries: Option<Arc<CanaryCounters>>,
    pub(crate) canary_share: f64,
    /// Set if the service is autoscaled.
    pub(super) activity: Option<ServiceActivity>,
    can_sleep: bool,
    /// Whether the service can sleep and has no task.
    pub(crate) is_asleep: bool,
    /// Whether the daemon has been told of a request for the sleeping service.
    pub(crate) is_demanded: AtomicBool,
}

impl MeasuredService {
    /// Creates the measurements of a service for a new table, with the counters of the previous
    /// table from `before`. Returns `None` for a service with neither canaries nor autoscaling, so
    /// that its requests avoid the cost of measuring.
    pub(super) fn new(service: &HttpService, before: Option<&Arc<Self>>) -> Option<Arc<Self>> {
        let has_canaries = service.canary_iteration != 0;
        if !has_canaries && !service.is_autoscaled {
            return None;
        }

        let earlier_canaries = before.and_then(|before| before.canaries.clone());
        let earlier_activity = before.and_then(|before| before.activity.clone());
        let canaries = has_canaries
            .then(|| CanaryCounters::for_iteration(service.canary_iteration, earlier_canaries));

        Some(Arc::new(Self {
            canaries,
            canary_share: service.canary_share,
            activity: service.is_autoscaled.then(|| earlier_activity.unwrap_or_default()),
            can_sleep: service.can_sleep,
            is_asleep: service.can_sleep && service.tasks.is_empty(),
            is_demanded: AtomicBool::new(false),
        }))
    }

    /// Returns whether requests wait for the service while it sleeps.
    pub(super) fn needs_waking(&self) -> bool {
        self.is_asleep
            && self.activity.as_ref().is_some_and(|activity| activity.open.has_open_requests())
    }
}

/// A route with its tasks, in one version of the table.
#[derive(Clone)]
pub(crate) struct ServedRoute {
    pub(crate) measured: Option<Arc<MeasuredService>>,
    pub(crate) spec: HttpRoute,
    pub(crate) service: Arc<RoutedService>,
    pub(crate) backends: Arc<[Arc<TaskBackend>]>,
    pub(crate) counters: Arc<RouteCounters>,
    /// The restricted routes of the service, which may include this one.
    pub(crate) guards: Arc<[RouteGuard]>,
    /// The routes of the service that admit only their own node. They are no guards, so that they cost the clients of
    /// other hosts and those on this node nothing.
    pub(crate) own_node_routes: Arc<[RestrictedRoute]>,
    /// The version of the service's spec, while its tasks have several versions.
    pub(crate) arriving_version: Option<u64>,
    /// For a route with `h2c`, the same route with HTTP/1.1, which a WebSocket needs.
    pub(crate) for_websockets: Option<Arc<Self>>,
}

impl ServedRoute {
    /// Returns the measure of the service's load, if the service is autoscaled.
    pub(crate) fn activity(&self) -> Option<&ServiceActivity> {
        self.measured.as_ref()?.activity.as_ref()
    }

    /// Returns the share of new visitors that the canaries get.
    pub(crate) fn canary_share(&self) -> f64 {
        self.measured.as_ref().map_or(0.0, |service| service.canary_share)
    }

    /// Returns whether a group of tasks gets any traffic. No cookie leads to a group that gets none.
    pub(crate) fn has_share(&self, group: TaskGroup) -> bool {
        match group {
            TaskGroup::Old => self.canary_share() < 1.0,
            TaskGroup::Canary => self.canary_share() > 0.0,
        }
    }

    /// Returns whether the route reads and sets the cookie of visitors.
    pub(crate) fn keeps_visitors(&self) -> bool {
        self.spec.affinity || self.arriving_version.is_some()
    }

    /// Returns how long a task may take for the headers of a response, if the route limits that.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        let millis = self.spec.timeout_ms;
        (millis > 0).then(|| Duration::from_millis(millis.into()))
    }

    /// Returns how long a request waits for a task: longer if the service may have to wake first.
    pub(crate) fn search_timeout(&self) -> Duration {
        let can_sleep = self.measured.as_ref().is_some_and(|service| service.can_sleep);
        if can_sleep { WAKE_TIMEOUT } else { SEARCH_TIMEOUT }
    }

    /// Returns for how long the proxy has known the newest task, which may still be starting.
    pub(crate) fn newest_task_age(&self) -> Option<Duration> {
        let newest = self.backends.iter().map(|backend| backend.since).max()?;
        Some(newest.elapsed())
    }
}
