//! Simulated HTTP proxies. They carry no traffic, but report the load that a scenario has set. They also check that
//! a blue/green service never serves two versions at once.
//!
//! Each proxy gets a routing table from its agent. The pool of a service is the set of tasks that
//! this table lists for the service.

use std::collections::BTreeSet;

use actors::agent::traits::ProxyChannels;
use protocol::{
    id::TaskId,
    swarm::{HttpService, ProxyStatus, ServiceLoad},
};

use super::{AutomationWorld, BAD, TICK, short_name, version};

/// A task to which a proxy sends requests.
struct PoolTask<'w> {
    is_canary: bool,
    version: &'w str,
}

impl AutomationWorld {
    /// Lets the proxy of each worker report one more tick of load to its agent.
    pub(super) fn run_proxies(&self) {
        for (id, node) in &self.world.nodes {
            let status = self.next_status(id, &node.proxy);
            node.proxy.status.send_replace(status);
        }
    }

    /// Returns what a proxy reports after one more tick: the load of each service in its table, and
    /// in `demanded` the services that have requests but are scaled to zero. The leader wakes those
    /// services.
    fn next_status(&self, node: &str, proxy: &ProxyChannels) -> ProxyStatus {
        let mut status = ProxyStatus::default();
        let table = proxy.table.borrow();
        let Some(table) = table.as_ref() else { return status };

        for (id, service) in &table.services {
            self.check_pool(node, service);

            let before = proxy.status.borrow().loads.get(id).copied().unwrap_or_default();
            let load = self.next_load(service, &before);
            status.loads.insert(id.clone(), load);

            let is_asleep = service.can_sleep && service.tasks.is_empty();
            if is_asleep && load.concurrent > 0.0 {
                status.demanded.push(id.clone());
            }
        }
        status
    }

    /// Advances the figures of one proxy for a service by a tick. All proxies share the load
    /// equally, and under load each task of the pool gets one request.
    fn next_load(&self, service: &HttpService, before: &ServiceLoad) -> ServiceLoad {
        // Summing a single load copies it, but resets counts that belong to earlier canaries.
        let mut load = ServiceLoad::sum([before], service.canary_iteration);
        let total = self.loads.get(short_name(&service.name)).copied().unwrap_or_default();
        load.concurrent = total / self.world.nodes.len() as f64;

        if load.concurrent > 0.0 {
            load.idle_seconds = 0.0;
            for task in self.pool(service) {
                count_request(&mut load, &task);
            }
        } else {
            load.idle_seconds = before.idle_seconds + TICK.as_secs_f64();
        }
        load
    }

    /// Checks that a proxy never sends the requests for the blue/green service to two versions
    /// (CANARY-3).
    fn check_pool(&self, node: &str, service: &HttpService) {
        if short_name(&service.name) == "blue" {
            let versions = BTreeSet::from_iter(self.pool(service).map(|task| task.version));
            assert!(versions.len() <= 1, "CANARY-3: the pool of {node} has {versions:?}");
        }
    }

    /// Returns the tasks that the table of a proxy has for a service, with their versions.
    fn pool(&self, service: &HttpService) -> impl Iterator<Item = PoolTask<'_>> {
        service.tasks.iter().filter_map(|(id, entry)| {
            let task = self.tasks.get(&TaskId::from(id.as_str()))?;
            Some(PoolTask { is_canary: entry.is_canary, version: version(&task.spec) })
        })
    }
}

/// Counts one request to a task, and also an error if the task's version is bad. Canaries have
/// their own counters, because the leader compares their errors with the old tasks' errors.
fn count_request(load: &mut ServiceLoad, task: &PoolTask<'_>) {
    let errors = u64::from(task.version.contains(BAD));
    if task.is_canary {
        load.canary_requests += 1;
        load.canary_errors += errors;
    } else {
        load.old_requests += 1;
        load.old_errors += errors;
    }
}
