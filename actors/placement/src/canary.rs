//! Which tasks get traffic while a service has canaries.

use actors_state::store::View;
use protocol::{
    objects::Task,
    workload::{RolloutPhase, TaskRole, TrialStage},
};

use crate::spec::is_dirty;

/// Whether a running task is in the pools of its service. The answer follows from the phase of the
/// service, so one write switches all pools.
pub fn gets_traffic(view: &View, task: &Task) -> bool {
    let Some(service) = view.service(&task.service_id) else { return true };

    match (service.rollout_phase(), service.role_of(task)) {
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
