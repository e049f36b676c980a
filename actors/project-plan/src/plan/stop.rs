//! Plans `stop` and `kill`. Each service stops before its dependencies, and none waits for the readiness of another.

use protocol::{
    container_option::HookPhase,
    finding::{Finding, FindingCode},
    remedy,
    swarm::{CommandStage, CommandStep, ServiceStop, command_step::Action},
    wire::Service,
};
use rollout::object::{service::name, task::has_started};

use super::context::{PlanContext, service_step};
use crate::{
    deployed::{DeployedProject, spec_of},
    revision::stop_obstacle,
};

/// Returns the stages that stop the named services. Fails if one of them cannot be stopped.
pub(super) fn plan(context: &mut PlanContext<'_>) -> Result<Vec<CommandStage>, String> {
    let services = context.named_services();

    for service in &services {
        check_can_stop(context.project, service)?;

        if spec_of(service).has_schedule() {
            context.findings.push(kept_schedule(service));
        }
    }

    Ok(stages(context, services))
}

/// Returns the stages that stop the servers among some services. Jobs end by themselves.
pub(super) fn stages(context: &PlanContext<'_>, mut services: Vec<&Service>) -> Vec<CommandStage> {
    services.retain(|service| !spec_of(service).is_job());

    let dependents_first = context.graph.ending_levels(&services).into_iter();
    let step_for = |service: &Service| stop_step(context.project, service);

    dependents_first.map(|level| context.ending_stage(&level, step_for)).collect()
}

pub(super) fn has_stop_hooks(service: &Service) -> bool {
    let container = spec_of(service).container();
    container.is_some_and(|container| container.has_hooks(HookPhase::PreStop))
}

/// Returns the step that stops one service. It names the tasks whose `pre_stop` hooks can fail the command.
fn stop_step(project: &DeployedProject, service: &Service) -> CommandStep {
    let mut stop = ServiceStop::default();
    if has_stop_hooks(service) {
        let started = project.tasks_of(service).filter(|task| has_started(task));
        stop.tasks_with_hooks = started.map(|task| task.id.clone()).collect();
    }

    let mut stopped_spec = spec_of(service).clone();
    stopped_spec.stop();

    let mut step = service_step(service, Action::Stop(stop));
    step.changes_nothing = stopped_spec == *spec_of(service);
    step
}

/// Fails for a job that is halfway done.
fn check_can_stop(project: &DeployedProject, service: &Service) -> Result<(), String> {
    let spec = spec_of(service);
    if spec.is_stopped() || !spec.is_job() {
        return Ok(());
    }

    match stop_obstacle(service, &project.tasks) {
        Some(obstacle) => Err(obstacle),
        None => Ok(()),
    }
}

fn kept_schedule(job: &Service) -> Finding {
    let name = name(job);
    let message = format!("{name} keeps its schedule");
    let remedy = format!("pause it with {}", remedy::pause_schedule(name));

    FindingCode::ScheduleKept.about(name, message).with_remedy(remedy)
}
