//! The load of a service, from its tasks and their measurements.

use std::{collections::BTreeMap, fmt, time::Duration};

use actors_placement::{canary::gets_traffic, lost::is_lost};
use actors_state::store::View;
use protocol::{
    objects::{Service, Task, TaskState},
    swarm::NodeUsage,
    workload::Autoscale,
};

use crate::orchestrator::{meter::Measurements, task::is_wanted, updater::is_in_progress};

const NANO_CPUS_PER_PROCESSOR: f64 = 1e9;
const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

/// What one round has found out about a service.
#[derive(Debug)]
pub(crate) struct MeasuredLoad {
    /// The demand that needs the most tasks; `None` if the service has no target.
    pub(crate) demand: Option<Demand>,
    /// The time since the last request.
    pub(crate) idle: Duration,
    /// Names a task or a proxy without measurements. The real load may then be higher.
    pub(crate) unmeasured: Option<String>,
    pub(crate) is_updating: bool,
    /// Whether more tasks would not help: some have no node, or none runs.
    pub(crate) has_pending: bool,
}

impl MeasuredLoad {
    /// Combines what the agents and the proxies have measured for one service.
    pub(crate) fn of(
        view: &View,
        service: &Service,
        rules: &Autoscale,
        measured: &Measurements,
    ) -> Self {
        let usage = ServiceUsage::of(view, service, rules, &measured.usage);
        let requests = measured.requests(service);

        // A silent proxy counts as a missing measurement only if the replicas depend on requests.
        let unmeasured = if let Some(task) = usage.unmeasured_task {
            Some(format!("a task on node {:.64}", view.node_name(task.node_id.as_str())))
        } else if needs_proxies(rules) {
            requests.silent_node.map(|node| format!("the proxy of node {node}"))
        } else {
            None
        };

        Self {
            demand: highest_demand(rules, &usage, requests.sum.concurrent),
            idle: Duration::try_from_secs_f64(requests.sum.idle_seconds).unwrap_or_default(),
            unmeasured,
            is_updating: is_in_progress(service) || service.is_on_trial(),
            has_pending: usage.has_task_without_node || usage.running_slots.is_empty(),
        }
    }

    /// How many tasks would meet every target exactly.
    pub(crate) fn tasks_needed(&self) -> f64 {
        self.demand.as_ref().map_or(0.0, Demand::tasks_needed)
    }

    /// Describes the demand, for the reason of a decision.
    pub(super) fn figures(&self) -> String {
        match &self.demand {
            Some(demand) => demand.to_string(),
            None => "no target".to_owned(),
        }
    }
}

/// Whether the autoscaler must ask the HTTP proxies about a service: the service has a target of
/// requests, or may be scaled to zero when no requests arrive.
pub(crate) fn needs_proxies(rules: &Autoscale) -> bool {
    rules.requests.is_some() || rules.min == 0
}

/// Something for which a service can have a target.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Metric {
    Processors,
    MemoryMib,
    ConcurrentRequests,
}

/// How much of one metric a service uses, and how much each task should carry.
#[derive(Debug)]
pub(crate) struct Demand {
    pub(crate) metric: Metric,
    pub(crate) total: f64,
    pub(crate) target_per_task: f64,
}

impl Demand {
    fn tasks_needed(&self) -> f64 {
        self.total / self.target_per_task
    }
}

impl fmt::Display for Demand {
    /// Words the demand for the reason of a scaling decision: `2.00 processors, for a target of 0.5 per task`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { metric, total, target_per_task } = self;
        let unit = match metric {
            Metric::Processors => "processors",
            Metric::MemoryMib => "MiB of memory",
            Metric::ConcurrentRequests => "concurrent requests",
        };
        write!(formatter, "{total:.2} {unit}, for a target of {target_per_task} per task")
    }
}

/// Returns the demand that needs the most tasks, so that every target is met.
fn highest_demand(
    rules: &Autoscale,
    usage: &ServiceUsage<'_>,
    concurrent_requests: f64,
) -> Option<Demand> {
    let processors = rules.cpu.map(|target_per_task| Demand {
        metric: Metric::Processors,
        total: usage.total(|slot| slot.nano_cpus) / NANO_CPUS_PER_PROCESSOR,
        target_per_task,
    });
    let memory = rules.memory.map(|target_bytes| Demand {
        metric: Metric::MemoryMib,
        total: usage.total(|slot| slot.memory_bytes) / BYTES_PER_MIB,
        target_per_task: target_bytes / BYTES_PER_MIB,
    });
    let requests = rules.requests.map(|target_per_task| Demand {
        metric: Metric::ConcurrentRequests,
        total: concurrent_requests,
        target_per_task,
    });

    let demands = [processors, memory, requests].into_iter().flatten();
    demands.max_by(|one, other| one.tasks_needed().total_cmp(&other.tasks_needed()))
}

/// What the tasks of a service use.
#[derive(Default)]
struct ServiceUsage<'v> {
    running_slots: BTreeMap<u64, SlotUsage>,
    /// Whether a task waits for a node, or for its own node to return.
    has_task_without_node: bool,
    /// A running task that lacks the measurement for one of the targets.
    unmeasured_task: Option<&'v Task>,
}

#[derive(Default)]
struct SlotUsage {
    nano_cpus: u64,
    memory_bytes: u64,
}

impl<'v> ServiceUsage<'v> {
    /// Collects the usage of the tasks that carry the load: those that should run and get traffic.
    fn of(view: &'v View, service: &Service, rules: &Autoscale, measured: &NodeUsage) -> Self {
        let tasks = view.tasks_of_service(&service.id);
        let serving = tasks.filter(|task| is_wanted(task) && gets_traffic(view, task));

        let mut usage = Self::default();
        for task in serving {
            if task.status.state <= TaskState::PENDING || is_lost(view, task) {
                usage.has_task_without_node = true;
            } else if task.is_running() {
                usage.add_running(task, rules, measured);
            }
        }
        usage
    }

    /// Counts a running task for its slot. A missing measurement counts as zero, so the task is noted as
    /// unmeasured, which keeps the service from shrinking.
    fn add_running(&mut self, task: &'v Task, rules: &Autoscale, measured: &NodeUsage) {
        // The settled processor time leaves out the start of a task, so a new task has no value yet.
        let nano_cpus = measured.settled_nano_cpus.get(task.id.as_str()).copied();
        let memory_bytes = measured.tasks.get(task.id.as_str()).map(|sample| sample.memory_bytes);

        let lacks_cpu = rules.cpu.is_some() && nano_cpus.is_none();
        let lacks_memory = rules.memory.is_some() && memory_bytes.is_none();
        if lacks_cpu || lacks_memory {
            self.unmeasured_task = Some(task);
        }

        // During an update, a slot can run an old and a new task. Only the higher usage counts, so that
        // the update does not look like more load.
        let slot = self.running_slots.entry(task.slot).or_default();
        slot.nano_cpus = slot.nano_cpus.max(nano_cpus.unwrap_or_default());
        slot.memory_bytes = slot.memory_bytes.max(memory_bytes.unwrap_or_default());
    }

    /// Adds up one amount, such as the memory, over all running slots. It folds from `0.0`, because
    /// `sum` returns a negative zero for no slots, which users would see as `-0.00`.
    fn total(&self, amount: fn(&SlotUsage) -> u64) -> f64 {
        self.running_slots.values().fold(0.0, |total, slot| total + amount(slot) as f64)
    }
}
