//! Plans `down` and `rm`. Each service goes before its dependencies, and volumes go last.

use protocol::{
    finding::FindingCode,
    swarm::{
        CommandStage, CommandStep, RemoveVerb,
        command_step::{Action, RemovedKind},
        remove_verb::Scope,
    },
    wire::Service,
};
use rollout::{
    health::{ReplicaCondition, replica_conditions},
    object::service::name,
};

use super::{
    context::{PlanContext, service_step},
    former_folders, runs, stop, volumes,
};
use crate::deployed::{DeployedProject, NamedObject, spec_of};

/// Returns the stages of a removal: its runs, a stop if one is needed, the services and their objects, and the volumes.
pub(super) fn plan(
    context: &mut PlanContext<'_>,
    verb: &RemoveVerb,
) -> Result<Vec<CommandStage>, String> {
    let project = context.project;
    let services = removed_services(context, verb.scope());
    former_folders::check(context, verb, &services)?;

    let removed_runs =
        if verb.ends_runs { runs::of_services(project, &services) } else { Vec::new() };

    let mut stages = vec![context.ending_stage(&removed_runs, removal_step)];
    stages.extend(stop_stages(context, &services));
    stages.extend(removal_stages(context, &services, verb.scope()));

    if verb.deletes_volumes {
        let removal = volumes::Removal {
            services,
            runs: removed_runs,
            scope: verb.scope(),
            keeps_data_of_orphans: verb.keeps_data_of_orphans,
        };
        let deletion = volumes::plan_deletion(context, &removal)?;

        // The container of an ended run would keep its volumes from being deleted.
        let run_stage = context.ending_stage(&deletion.ended_runs, removal_step);
        let volume_stage = CommandStage { steps: deletion.steps, ..Default::default() };
        for stage in [run_stage, volume_stage] {
            stages.push(CommandStage { needs_success: true, ..stage });
        }
    }
    Ok(stages)
}

/// Returns the services that a removal with this scope takes.
fn removed_services<'p>(context: &mut PlanContext<'p>, scope: Scope) -> Vec<&'p Service> {
    let project = context.project;
    let mut named = context.named_services();

    match scope {
        Scope::NamedServices => named,
        Scope::WholeProject => project.services.iter().collect(),
        Scope::ServicesWithoutRuns => without_active_runs(context, named),
        Scope::EndedServices => {
            named.retain(|service| has_ended(project, service));
            without_active_runs(context, named)
        }
    }
}

/// Whether a service is stopped, or all its replicas have ended for good.
fn has_ended(project: &DeployedProject, service: &Service) -> bool {
    let spec = spec_of(service);
    if spec.is_stopped() {
        return true;
    }

    let replicas = replica_conditions(service, &project.tasks);
    let is_ended = |replica: &ReplicaCondition<'_>| matches!(replica, ReplicaCondition::Ended(_));

    !spec.has_schedule() && !replicas.is_empty() && replicas.iter().all(is_ended)
}

/// Leaves out each service with an active run, which belongs to the project only through that service. The job of a
/// hook is in the result exactly if its service is.
fn without_active_runs<'p>(
    context: &mut PlanContext<'p>,
    candidates: Vec<&'p Service>,
) -> Vec<&'p Service> {
    let project = context.project;
    let mut removed = Vec::new();

    for service in candidates.into_iter().filter(|service| spec_of(service).hook_owner().is_none())
    {
        let own_runs = runs::of_services(project, &[service]);

        if let Some(active) = own_runs.into_iter().find(|job| !runs::has_ended(job)) {
            let message = format!("Keeping the service of the active run {}", name(active));
            context.findings.push(FindingCode::ServiceKept.general(message));
        } else {
            let is_own_hook = |job: &&Service| spec_of(job).hook_owner() == Some(name(service));
            removed.push(service);
            removed.extend(project.services.iter().filter(is_own_hook));
        }
    }
    removed
}

/// Returns a stop of the services if they need a timeout, or have `pre_stop` hooks. A requested timeout reaches only the tasks of
/// services that exist, and the error of a hook would vanish with its task.
fn stop_stages(context: &PlanContext<'_>, services: &[&Service]) -> Vec<CommandStage> {
    let has_timeout = context.request.manner.is_some_and(|manner| manner.grace_seconds.is_some());
    let has_hooks = services.iter().any(|service| stop::has_stop_hooks(service));
    if !has_timeout && !has_hooks {
        return Vec::new();
    }

    let running = services.iter().copied().filter(|service| !spec_of(service).is_stopped());
    stop::stages(context, running.collect())
}

/// Returns the stages that remove the services and, for a whole project, its other objects. They begin only if the
/// stages before them have succeeded, and then go on past errors.
fn removal_stages(
    context: &PlanContext<'_>,
    services: &[&Service],
    scope: Scope,
) -> Vec<CommandStage> {
    let project = context.project;
    let dependents_first = context.graph.ending_levels(services).into_iter();
    let mut stages =
        Vec::from_iter(dependents_first.map(|level| context.ending_stage(&level, removal_step)));

    if scope == Scope::WholeProject {
        let revisions = NamedObject {
            kind: RemovedKind::Revisions,
            id: String::new(),
            name: project.name.clone(),
        };

        // The record takes the mounts from the services when the revisions go, so the services must still exist.
        stages.insert(0, object_stage(&[revisions]));
        stages.push(object_stage(&project.objects));
    }

    if let Some(first) = stages.first_mut() {
        first.needs_success = true;
    }
    stages
}

fn removal_step(service: &Service) -> CommandStep {
    service_step(service, Action::Remove(RemovedKind::Service.into()))
}

/// Returns the stage that removes some secrets, configs, networks or revisions together.
fn object_stage(objects: &[NamedObject]) -> CommandStage {
    let step_for = |object: &NamedObject| CommandStep {
        name: object.name.clone(),
        id: object.id.clone(),
        changes_nothing: false,
        action: Some(Action::Remove(object.kind.into())),
    };

    CommandStage { steps: objects.iter().map(step_for).collect(), ..Default::default() }
}
