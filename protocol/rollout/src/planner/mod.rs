//! Which services a rollout writes, and when. The leader runs the planner; for a stack without a revision, the
//! client does.
//!
//! A *step* is what a rollout does to one service. The action `Keep` is for a service that already has its planned
//! spec, and `Leave` for a running service that has no planned spec and is not removed.

mod handover;
mod order;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use protocol::{
    swarm::{DependencyCondition, ReplaceCause, RolloutStep, StackService, rollout_step::Action},
    wire::{Service, ServiceSpec},
};

use self::handover::FreedClaims;
pub use self::{
    handover::{conflicts_with_route, ports_conflict},
    order::{Operation, awaited_version, goal, member_in_rollout, revives, wait_for_step},
};
use crate::compare;

/// The services that a stack has in the cluster, by their names.
pub type Running = BTreeMap<String, Service>;

/// The specs of a rollout, in their order.
#[derive(Debug, Default)]
pub struct Planner {
    specs: Vec<ServiceSpec>,
    by_name: BTreeMap<String, PlannedService>,
}

#[derive(Debug)]
struct PlannedService {
    /// The position of its spec in [`Planner::specs`].
    position: usize,
    /// The encoded [`DependencyCondition`] for each service that it depends on.
    depends_on: BTreeMap<String, i32>,
}

impl Planner {
    /// Returns a planner for these services. Each must come after those that it depends on.
    pub fn new(services: Vec<StackService>) -> Self {
        let mut planner = Self::default();
        for (position, StackService { spec, depends_on }) in services.into_iter().enumerate() {
            let spec = spec.unwrap_or_default();
            planner.by_name.insert(spec.name().to_owned(), PlannedService { position, depends_on });
            planner.specs.push(spec);
        }
        planner
    }

    /// Returns the position of a service among the specs. Errors use this position to tell the client which service
    /// they concern.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).map(|service| service.position)
    }

    /// Returns the spec that the rollout has for a service.
    pub fn spec(&self, name: &str) -> Option<&ServiceSpec> {
        self.specs.get(self.position(name)?)
    }

    /// Returns all specs of the rollout, in their order.
    pub fn specs(&self) -> &[ServiceSpec] {
        &self.specs
    }

    /// Returns the spec to write for a service. Returns `None` if the running spec means the same,
    /// or if the rollout has no spec for the service.
    pub fn change(&self, name: &str, running: Option<&ServiceSpec>) -> Option<ServiceSpec> {
        let wanted = self.spec(name)?.clone();
        match running {
            Some(running) => compare::updated(running, wanted),
            None => Some(wanted),
        }
    }

    /// Returns the steps of the rollout. Running services without a spec come first, so that a removal frees its ports
    /// before other writes; `is_pruned` says which of them are removed. A step for each spec follows.
    pub fn steps(&self, running: &Running, is_pruned: impl Fn(&str) -> bool) -> Vec<RolloutStep> {
        let mut steps = Vec::new();
        for (name, service) in running {
            if !self.by_name.contains_key(name) {
                let action = if is_pruned(name) { Action::Remove } else { Action::Leave };
                steps.push(new_step(name, action, Some(service)));
            }
        }

        let freed = FreedClaims::new(self, running);
        for spec in &self.specs {
            let name = spec.name();
            let service = running.get(name);
            steps.push(RolloutStep {
                is_job: spec.is_job(),
                starts_service: service.is_none_or(is_stopped),
                takes_ports_from: freed.holders_in_the_way_of(spec),
                ..new_step(name, self.action(name, service), service)
            });
        }

        self.mark_awaited(&mut steps);
        steps
    }

    /// Returns what the rollout must do so that a service has its spec.
    fn action(&self, name: &str, running: Option<&Service>) -> Action {
        let Some(service) = running else { return Action::Create };

        let differs = self.change(name, service.spec.as_ref()).is_some();
        if differs { Action::Update } else { Action::Keep }
    }

    /// Sets `awaited` in the step of each planned service that others depend on. If they wait for different conditions,
    /// such as started and healthy, the strictest counts.
    pub(crate) fn mark_awaited(&self, steps: &mut [RolloutStep]) {
        let mut strictest = BTreeMap::new();
        for (name, condition) in steps.iter().flat_map(|step| self.dependencies(step)) {
            let so_far = strictest.entry(name).or_insert(condition);
            *so_far = condition.max(*so_far);
        }

        for step in steps.iter_mut().filter(|step| self.by_name.contains_key(&step.name)) {
            if let Some(&condition) = strictest.get(step.name.as_str()) {
                step.set_awaited(condition);
            }
        }
    }

    /// Returns the services for which a step waits, each with its condition. A step that writes
    /// nothing waits for nothing.
    fn dependencies(
        &self,
        step: &RolloutStep,
    ) -> impl Iterator<Item = (&str, DependencyCondition)> + use<'_> {
        let waiting = if is_change(step) { self.by_name.get(&step.name) } else { None };
        let needs_health = self.needs_healthy_dependencies(step);

        let encoded = waiting.into_iter().flat_map(|service| &service.depends_on);
        encoded.map(move |(name, &condition)| {
            let written = DependencyCondition::try_from(condition).unwrap_or_default();
            let is_raised = needs_health
                && written == DependencyCondition::Started
                && self.spec(name).is_some_and(defines_health_check);

            (name.as_str(), if is_raised { DependencyCondition::Healthy } else { written })
        })
    }

    /// Whether a plain `depends_on` of a step also waits for a health check. A project's job gets no second try, and an
    /// update must not replace a task that works with one that cannot. A service that merely starts does not wait, as under
    /// Compose, because the check of its dependency may need it.
    fn needs_healthy_dependencies(&self, step: &RolloutStep) -> bool {
        let is_of_project = self.spec(&step.name).is_some_and(ServiceSpec::is_of_project);
        let has_ended = matches!(step.cause(), ReplaceCause::Ended | ReplaceCause::EndedReplicas);
        let only_starts = step.starts_service || has_ended;

        is_of_project && (step.is_job || !only_starts)
    }
}

fn defines_health_check(spec: &ServiceSpec) -> bool {
    spec.container().is_some_and(|container| container.has_health_check())
}

fn is_stopped(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(ServiceSpec::is_stopped)
}

/// Returns a step that remembers its service as it runs now, so that changes by other clients can
/// be recognized.
fn new_step(name: &str, action: Action, running: Option<&Service>) -> RolloutStep {
    let mut step = RolloutStep {
        name: name.to_owned(),
        action: action.into(),
        is_done: action == Action::Leave,
        ..Default::default()
    };

    if let Some(service) = running {
        step.service_id.clone_from(&service.id);
        step.spec_version = service.spec_version.unwrap_or_default().index;
    }
    step
}

/// Whether a step writes anything.
pub fn is_change(step: &RolloutStep) -> bool {
    !matches!(step.action(), Action::Keep | Action::Leave)
}
