//! Plans `start` and `restart`. Each service starts after its dependencies.

use protocol::{
    finding::{Finding, FindingCode},
    harm,
    swarm::{
        CommandStage, CommandStep, ImagePaths, ServiceStart, StartVerb, command_step::Action,
        start_verb::Companions,
    },
    wire::{Service, ServiceSpec, Task},
};
use rollout::{
    group::MemberState,
    health::{has_ended, has_failed_update, is_active},
    object::service::name,
    plan::replica_writers,
};

use super::context::{PlanContext, service_step};
use crate::{
    deployed::{DeployedProject, spec_of},
    edit::edited_spec,
};

/// Returns the stages of `start` or `restart`. The services of one stage start together, and a stage begins once the
/// previous one has succeeded.
///
/// The command covers the named services and, if `verb` asks for these "companions", their dependencies or the
/// services that depend on them with `restart: true`. A restart also adds warnings to `context`. Fails if a service
/// cannot start as requested, for example with a second replica on the files of a database.
pub(super) fn plan(
    context: &mut PlanContext<'_>,
    verb: &StartVerb,
) -> Result<Vec<CommandStage>, String> {
    let project = context.project;
    let named = context.named_services();

    let mut services = match verb.companions() {
        Companions::None => named,
        Companions::Dependencies => context.graph.with_dependencies(&named),
        Companions::Followers => context.graph.with_followers(&named),
    };
    services.retain(|service| is_startable(project, service));

    if verb.is_restart {
        for service in &services {
            context.findings.extend(group_outage(project, service, &services));
            context.findings.extend(replaced_containers(service));
        }
    }

    // A level has the services whose dependencies are all in earlier levels. It is split further so that the members
    // of a group, such as the servers of one database cluster, do not all restart at once.
    let mut stages = Vec::new();
    for level in context.graph.starting_levels(&services) {
        for batch in split_by_groups(project, level) {
            let steps = batch.iter().map(|service| start_step(context, service, verb));

            stages.push(CommandStage {
                steps: steps.collect::<Result<_, _>>()?,
                needs_success: true,
                wait_seconds: verb.wait_seconds,
            });
        }
    }
    Ok(stages)
}

/// Whether a start concerns a service. A `pre_start` hook runs only while no replica of its service does.
fn is_startable(project: &DeployedProject, service: &Service) -> bool {
    let spec = spec_of(service);

    if let Some(owner_name) = spec.hook_owner() {
        let owner = project.service(owner_name);
        return owner.is_some_and(|owner| !is_active(owner, &project.tasks));
    }
    !spec.has_schedule() && !spec.is_placeholder()
}

/// Splits a level into batches, so that no member of a group restarts together with one that it has to wait for.
fn split_by_groups<'p>(
    project: &DeployedProject,
    mut level: Vec<&'p Service>,
) -> Vec<Vec<&'p Service>> {
    level.sort_by_key(|service| member_state(project, service));

    let go_together = |earlier: &&Service, later: &&Service| {
        let stops_too = true;
        !member_state(project, later).waits_for(member_state(project, earlier), stops_too)
    };
    level.chunk_by(go_together).map(<[_]>::to_vec).collect()
}

/// Judges a member of a group. Any other service takes no turns, and so counts as an unready member.
fn member_state(project: &DeployedProject, service: &Service) -> MemberState {
    if spec_of(service).group().is_none() {
        return MemberState::Unready;
    }
    MemberState::of(project.tasks_of(service), 1)
}

/// Returns the step that starts one service. Tasks that run or have ended start again through a forced update.
fn start_step(
    context: &PlanContext<'_>,
    service: &Service,
    verb: &StartVerb,
) -> Result<CommandStep, String> {
    let project = context.project;
    let spec = spec_of(service);
    let interrupts_tasks = verb.is_restart && !spec.is_stopped();
    let has_broken_tasks = has_ended(service, &project.tasks) || has_failed_update(service);
    let counter = spec.task.as_ref().map_or(0, |task| task.force_update);

    let start = ServiceStart {
        is_restart: verb.is_restart,
        is_job: spec.is_job(),
        replicas: verb.replicas.get(spec.name()).copied(),
        force_update: (interrupts_tasks || has_broken_tasks).then(|| counter.saturating_add(1)),
        sent_content: verb.sent_content.get(spec.name()).cloned(),
        is_ready_when_started: !verb.is_restart && is_ready_when_started(context, service),
    };

    let mut step = service_step(service, Action::Start(start));
    let started = edited_spec(&step, spec)?;
    check_replicas(project, service, &started, &verb.accepted)?;

    step.changes_nothing = started == *spec;
    Ok(step)
}

/// Fails if a start with more replicas gives the files of a database a second writer.
fn check_replicas(
    project: &DeployedProject,
    service: &Service,
    started: &ServiceSpec,
    accepted: &[String],
) -> Result<(), String> {
    if project.record.is_disposable() {
        return Ok(());
    }

    let reported = project.tasks_of(service).find_map(Task::declared_volumes);
    let reported = reported.map(|declared| ImagePaths { paths: declared.paths.clone() });
    let image = reported.as_ref().or(project.record.images.get(name(service)));

    let found = replica_writers::of_change(Some(spec_of(service)), started, image);
    harm::check(found.as_slice(), accepted).map_err(|refusal| refusal.to_string())
}

/// Whether later services may start before this one is healthy, as under Compose. Its health check may need them.
fn is_ready_when_started(context: &PlanContext<'_>, service: &Service) -> bool {
    let project = context.project;
    let is_needed_healthy = project.needed_healthy.contains(name(service))
        || context.graph.is_needed_healthy(name(service));
    let takes_turns = member_state(project, service) != MemberState::Unready;

    !is_needed_healthy && !spec_of(service).is_job() && !takes_turns
}

/// Warns if a running member of a group restarts while another member is down, and the command does not start that one.
fn group_outage(
    project: &DeployedProject,
    member: &Service,
    restarted: &[&Service],
) -> Option<Finding> {
    let group = spec_of(member).group()?;
    let state = member_state(project, member);

    let stays_down = |other: &&Service| {
        let is_restarted = || restarted.iter().any(|service| service.id == other.id);
        let stops_too = false;

        spec_of(other).group() == Some(group)
            && !is_restarted()
            && state.waits_for(member_state(project, other), stops_too)
    };
    let absent = name(project.services.iter().find(stays_down)?);

    let statement =
        format!("restarts while {absent} is not ready, so their group may stop serving");
    Some(FindingCode::GroupOutage.of_service(name(member), statement))
}

/// Says that a restart gives a service new containers, because its new tasks start beside the old ones.
fn replaced_containers(service: &Service) -> Option<Finding> {
    let spec = spec_of(service);
    if spec.is_stopped() || !spec.has_overlapping_tasks() {
        return None;
    }

    let statement = "gets new containers, because they start before the old ones stop";
    Some(FindingCode::NewTasks.of_service(spec.name(), statement))
}
