//! Finds the spec that a rollout has last given a service, so that a plan can tell what was changed by hand since.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{RolloutStep, Stack, rollout_step::Action},
    wire::ServiceSpec,
};

use super::{content, observe};

/// Returns the version of the spec that the rollout of a step, or an earlier one, has written in full.
fn written_version(step: &RolloutStep) -> Option<u64> {
    if step.action() == Action::Leave {
        return step.deployed_version;
    }

    (step.is_done && step.takes_routes_from.is_empty()).then_some(step.spec_version)
}

/// Lets the steps that leave their service alone remember what the `earlier` steps have written.
pub(super) fn carry_over(earlier: &[RolloutStep], steps: &mut [RolloutStep]) {
    let by_service = BTreeMap::from_iter(earlier.iter().map(|step| (&step.service_id, step)));

    for step in steps.iter_mut().filter(|step| step.action() == Action::Leave) {
        let earlier_step = by_service.get(&step.service_id);
        step.deployed_version = earlier_step.and_then(|one| written_version(one));
    }
}

/// Returns the last written specs of the services that have a newer spec now, by name. An automatic rollback of a service
/// restores a lower version, so it does not count.
pub(super) fn of_changed_services(view: &View, name: &str) -> BTreeMap<String, ServiceSpec> {
    let stack: Stack = view.state(name).unwrap_or_default();

    let mut specs = BTreeMap::new();
    let mut forgotten_names = Vec::new();
    for step in &stack.steps {
        let Some(service) = observe::service(view, step) else { continue };
        let Some(version) = written_version(step) else { continue };
        if service.spec_version <= Some(version) {
            continue;
        }

        if let Some(spec) = remembered_spec(service, version) {
            specs.insert(step.name.clone(), spec.clone());
        } else if step.action() != Action::Leave {
            forgotten_names.push(step.name.as_str());
        }
    }

    // After many changes, only the revision still has the spec.
    if !forgotten_names.is_empty() {
        let stored = content::load(view, name, &stack.revisions[0]).unwrap_or_default();
        for spec in content::specs(&stored).filter(|spec| forgotten_names.contains(&spec.name())) {
            specs.insert(spec.name().to_owned(), spec.clone());
        }
    }
    specs
}

fn remembered_spec(service: &Service, version: u64) -> Option<&ServiceSpec> {
    if service.previous_spec_version == Some(version) {
        return service.previous_spec.as_deref();
    }

    let entry = service.history.iter().find(|entry| entry.version == version)?;
    Some(&entry.spec)
}
