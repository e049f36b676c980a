//! Plans `create` and `up --no-start`, which deploy services as `stop` would leave them.

use std::mem;

use protocol::{
    finding::FindingCode,
    swarm::{
        CreateVerb, DependencyCondition, ObservedTasks, Preparation, PreparationRefusal,
        PrepareRequest,
    },
    wire::ServiceSpec,
};

use crate::{DeployedProject, deployed::spec_of};

/// Adapts a request for `swarmctl create`, which deploys services without starting them. Each service is marked as stopped,
/// unless the command must leave it alone, for example because it is running. Such a service moves to
/// `request.unselected_services`, which are not deployed, and `preparation` tells the user so.
///
/// Does nothing for other commands. Fails if one of the cluster's managers is a Docker engine.
pub(super) fn mark_stopped_or_keep(
    request: &mut PrepareRequest,
    project: &DeployedProject,
    tasks: &ObservedTasks,
    preparation: &mut Preparation,
) -> Result<(), PreparationRefusal> {
    let Some(verb) = request.create else { return Ok(()) };
    if project.has_docker_manager() {
        let reason = "no service can be created as stopped while Docker is a manager: demote it";
        return Err(PreparationRefusal { service: String::new(), reason: reason.to_owned() });
    }

    for mut service in mem::take(&mut request.services) {
        let Some(spec) = &mut service.spec else { continue };

        if is_kept(spec, verb, project, tasks) {
            let finding = FindingCode::ServiceKept.of_service(spec.name(), "is left as it is");
            preparation.findings.push(finding.with_remedy("deploy it with `swarmctl up`"));
            preparation.kept_services.push(spec.name().to_owned());
            request.unselected_services.push(service);
            continue;
        }

        spec.stop();
        // The dependencies are not started either, so the rollout must not wait for a condition such as "healthy".
        for condition in service.depends_on.values_mut() {
            *condition = DependencyCondition::Unconditional.into();
        }
        request.services.push(service);
    }
    Ok(())
}

/// Whether the command leaves a service as it is. The job of a hook shares the fate of its service.
fn is_kept(
    spec: &ServiceSpec,
    verb: CreateVerb,
    project: &DeployedProject,
    tasks: &ObservedTasks,
) -> bool {
    // A schedule would start the job although it is stopped.
    if spec.has_schedule() {
        return true;
    }

    let owner_name = spec.hook_owner().unwrap_or(spec.name());
    let Some(deployed) = project.service(owner_name) else { return false };
    let Some(observed) = tasks.services.get(owner_name) else { return false };
    if spec_of(deployed).is_placeholder() {
        return false;
    }

    verb.keeps_deployed || observed.is_active
}
