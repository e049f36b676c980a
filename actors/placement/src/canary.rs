//! Which tasks get traffic while a service has canaries.

use actors_state::store::View;
use protocol::{
    objects::Task,
    workload::{RolloutPhase, TaskRole, TrialStage},
};

use crate::spec::is_dirty;

/// Whether a running task is among those to which load balancers send the traffic of its service.
/// The answer follows from the rollout phase, so one write of the service switches all load
/// balancers.
pub fn gets_traffic(view: &View, task: &Task) -> bool {
    let Some(service) = view.service(&task.service_id) else { return true };

    match (service.rollout_phase(), service.role_of(task)) {
        // The task was a canary of a spec that has failed or was replaced.
        (_, TaskRole::Withdrawn) => false,
        (RolloutPhase::Trial(TrialStage::Testing), TaskRole::Canary) => {
            service.spec.canary_rules().is_some_and(|rules| rules.is_tested_with_traffic())
        }
        // After the switch of blue/green, only tasks with the current spec serve.
        (RolloutPhase::Trial(TrialStage::Switched) | RolloutPhase::Retiring, _) => {
            !is_dirty(task, service, view.node(&task.node_id))
        }
        _ => true,
    }
}
