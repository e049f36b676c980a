//! Turns a request and a snapshot of its project into the stages of a command.
//!
//! A *step* is what a command does to one object. The steps of a *stage* are done together, and awaited before the next
//! stage begins.

mod context;
mod former_folders;
mod order;
mod remove;
mod runs;
mod start;
mod stop;
mod volumes;

use protocol::swarm::{
    CommandRequest, ProjectCommand, StopManner, command_request::Verb, remove_verb::Scope,
};
use rollout::object::{node::check_operations, task::has_started};

use self::context::PlanContext;
use crate::deployed::DeployedProject;

/// Plans a command. The error says why nothing may be changed, and what to do instead.
pub fn plan(request: &CommandRequest, project: &DeployedProject) -> Result<ProjectCommand, String> {
    let mut context = PlanContext::new(request, project);

    let mut stages = match &request.verb {
        Some(Verb::Stop(_)) => stop::plan(&mut context)?,
        Some(Verb::Start(start)) => start::plan(&mut context, start)?,
        Some(Verb::Remove(removal)) => remove::plan(&mut context, removal)?,
        None => return Err("the request has no verb that this release knows".to_owned()),
    };
    stages.retain(|stage| !stage.steps.is_empty());

    let command = ProjectCommand {
        project: request.project.clone(),
        id: request.id.clone(),
        stages,
        findings: context.findings,
        manner: request.manner.filter(|manner| *manner != StopManner::default()),
        discards_logs: removes_everything(request),
        ..Default::default()
    };
    check_manner(&command, project)?;
    Ok(command)
}

/// Whether a request is `down -v` for a whole project.
fn removes_everything(request: &CommandRequest) -> bool {
    let Some(Verb::Remove(removal)) = &request.verb else { return false };

    removal.deletes_volumes && removal.scope() == Scope::WholeProject
}

/// Whether the plan of a request needs the volumes of all nodes.
pub fn needs_volumes(request: &CommandRequest) -> bool {
    matches!(&request.verb, Some(Verb::Remove(removal)) if removal.deletes_volumes)
}

/// Fails if the command of a request would delete a volume to which the user has not agreed.
pub fn check_confirmed(request: &CommandRequest, command: &ProjectCommand) -> Result<(), String> {
    let Some(Verb::Remove(removal)) = &request.verb else { return Ok(()) };

    match command.deleted_volumes().find(|copy| !removal.confirmed_volumes.contains(copy)) {
        None => Ok(()),
        Some(copy) => Err(format!(
            "nothing was removed, because volume {} on {} was not in the list: try again",
            copy.name, copy.node_name
        )),
    }
}

/// Fails if a node would ignore the timeout or the kill that the user has asked for.
fn check_manner(command: &ProjectCommand, project: &DeployedProject) -> Result<(), String> {
    if command.manner.is_none() {
        return Ok(());
    }

    let mut affected_tasks = Vec::new();
    for step in command.steps() {
        let of_service = project.tasks.iter().filter(|task| task.service_id == step.id);
        affected_tasks.extend(of_service.filter(|task| has_started(task)));
    }
    check_operations(&project.nodes, &affected_tasks)
}
