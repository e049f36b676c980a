//! Measures what a fault does to each service.

use std::{collections::BTreeMap, time::Duration};

use actors::{bindings::VolumeUser, store::View};
use protocol::objects::{Service, TaskState};
use tokio::time::Instant;

use crate::{application::POLL_INTERVAL, services::is_wanted, world::World};

/// What a trial has done to a service.
#[derive(Default)]
pub(super) struct Impact {
    pub(super) running_before: usize,
    pub(super) fewest_running: usize,
    /// The longest time without a running task.
    pub(super) longest_outage: Duration,
    /// Whether the service was in an outage when the fault ended.
    pub(super) is_down_at_end: bool,
    /// Why a missing task was not replaced.
    pub(super) obstacle: Option<String>,
    pub(super) timeline: Vec<CountChange>,
}

/// A change in the number of running tasks of a service.
pub(super) struct CountChange {
    /// The time since the fault began.
    pub(super) at: Duration,
    pub(super) running: usize,
}

/// The impacts of one trial, by the name of the service.
pub(super) type Impacts = BTreeMap<String, Impact>;

impl Impact {
    fn starting_with(running: usize) -> Self {
        Self { running_before: running, fewest_running: running, ..Self::default() }
    }

    /// Records a sample: `running` tasks run at the time `at` since the fault began. An outage is
    /// measured up to the first sample that has a running task again.
    fn record(&mut self, at: Duration, running: usize) {
        self.fewest_running = self.fewest_running.min(running);

        if let Some(since) = self.down_since() {
            self.longest_outage = self.longest_outage.max(at - since);
        }

        let has_changed = self.timeline.last().is_none_or(|last| last.running != running);
        if has_changed {
            self.timeline.push(CountChange { at, running });
        }
    }

    /// Returns when the current outage began. A service that had no task before the fault has no
    /// outage.
    fn down_since(&self) -> Option<Duration> {
        let last = self.timeline.last()?;
        let is_down = last.running == 0 && self.running_before > 0;
        is_down.then_some(last.at)
    }

    /// Whether the last sample had fewer running tasks than there were before the fault.
    fn is_degraded(&self) -> bool {
        self.timeline.last().is_some_and(|last| last.running < self.running_before)
    }
}

/// Samples the running tasks of all services during a trial.
pub(super) struct ImpactMeter {
    pub(super) started_at: Instant,
    /// The newest view that any manager has had. It is kept because a trial can crash all managers.
    view: View,
    pub(super) impacts: Impacts,
}

impl ImpactMeter {
    /// Takes the first sample, with which all later samples are compared.
    pub(super) fn start(world: &World) -> Self {
        let mut meter =
            Self { started_at: Instant::now(), view: world.view(), impacts: Impacts::new() };
        meter.sample(world);
        meter
    }

    /// Lets one interval pass, and takes the next sample.
    pub(super) async fn advance(&mut self, world: &mut World) {
        world.watch(POLL_INTERVAL).await;
        self.sample(world);
    }

    /// Records the running tasks of each service. Jobs are left out, because their tasks are meant
    /// to end.
    fn sample(&mut self, world: &World) {
        let view = world.view();
        // While managers are down, the world has only an older or an empty view.
        if view.index() > self.view.index() {
            self.view = view;
        }

        let now = self.started_at.elapsed();
        for service in self.view.services().filter(|service| !service.spec.is_job()) {
            let running = count_reachable_tasks(world, &self.view, service);
            let impact = self.impacts.entry(service.name().to_owned());
            impact.or_insert_with(|| Impact::starting_with(running)).record(now, running);
        }
    }

    /// Records which services have not recovered while the fault lasted, and why.
    pub(super) fn record_end_of_fault(&mut self, world: &World) {
        for (name, impact) in &mut self.impacts {
            let Some(service) = self.view.service_named(name) else { continue };
            impact.is_down_at_end = impact.down_since().is_some();
            impact.obstacle = find_obstacle(world, &self.view, service, impact);
        }
    }
}

/// Counts the tasks of a service that really run on reachable nodes, whatever the managers know.
fn count_reachable_tasks(world: &World, view: &View, service: &Service) -> usize {
    let fleet = world.cluster.fleet();
    let agents = fleet.agents();

    let reachable = view.tasks_of_service(&service.id).filter(|task| {
        let Some(agent) = agents.get(&task.node_id) else { return false };
        let Some(on_agent) = agent.tasks.get(&task.id) else { return false };
        let is_reachable = agent.silent.is_none();
        is_reachable && on_agent.state == TaskState::RUNNING
    });
    reachable.count()
}

/// Returns why a service lacks tasks, for the report. The error of a task is the most specific
/// reason, then a lost quorum, then the service's own settings. `None` if none of these applies.
fn find_obstacle(world: &World, view: &View, service: &Service, impact: &Impact) -> Option<String> {
    let mut wanted = view.tasks_of_service(&service.id).filter(|task| is_wanted(task));

    if let Some(task) = wanted.find(|task| !task.status.err.is_empty()) {
        Some(task.status.err.to_string())
    } else if impact.is_degraded() && world.cluster.leading().is_none() {
        Some("the managers have no quorum".to_owned())
    } else if impact.is_down_at_end {
        Some(why_not_replaced(view, service))
    } else {
        None
    }
}

/// Names the setting that keeps a working leader from replacing the lost tasks of a service.
fn why_not_replaced(view: &View, service: &Service) -> String {
    let wanted = view.tasks_of_service(&service.id).filter(|task| is_wanted(task));
    if let Some(user) =
        wanted.filter_map(|task| VolumeUser::of(view, task)).find(|user| user.is_required)
    {
        return format!("it waits for the node of its volume {}", user.volumes[0].name);
    }

    let is_constrained =
        service.spec.replicas().is_some() && !service.spec.constraints().is_empty();
    if is_constrained && view.tasks_of_service(&service.id).any(|task| is_wanted(task)) {
        return "its constraints allow no other node".to_owned();
    }

    "its mode or restart policy gives it no other task".to_owned()
}
