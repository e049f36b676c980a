//! The steps that lead from the running services of a stack to the planned ones.

use std::collections::BTreeMap;

use protocol::swarm::{DeployStackRequest, ReplaceCause, RolloutStep, rollout_step::Action};

use crate::{
    compare,
    planner::{Planner, Running},
};

/// Which deployed services without a spec are removed.
#[derive(Debug, Default)]
pub enum Pruning {
    #[default]
    Nothing,
    AllExcept(Vec<String>),
    Only(Vec<String>),
}

impl Pruning {
    pub fn of_request(request: &DeployStackRequest) -> Self {
        if request.prune {
            Self::AllExcept(request.inactive_services.clone())
        } else {
            Self::Nothing
        }
    }

    fn removes(&self, service: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::AllExcept(kept) => kept.iter().all(|name| name != service),
            Self::Only(removed) => removed.iter().any(|name| name == service),
        }
    }
}

/// Returns the steps. `causes` says why services get new tasks apart from their specs, by name.
pub fn planned_steps(
    planner: &Planner,
    running: &Running,
    pruning: &Pruning,
    causes: &BTreeMap<String, ReplaceCause>,
) -> Vec<RolloutStep> {
    let cause_of = |name: &str| {
        let deployed = running.get(name)?.spec.as_ref()?;
        if let Some(cause) = causes.get(name) {
            return Some(*cause);
        }

        let written = planner.change(name, Some(deployed))?;
        (!compare::has_same_tasks(deployed, &written)).then_some(ReplaceCause::ChangedSpec)
    };

    let mut steps = planner.steps(running, |name| pruning.removes(name));
    for step in &mut steps {
        if let Some(cause) = cause_of(&step.name) {
            step.set_cause(cause);
            step.set_action(Action::Update);
        }
    }

    // A step that has become an update now waits for its dependencies.
    planner.mark_awaited(&mut steps);
    steps
}
