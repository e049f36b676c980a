//! The stored commands of a project, such as `stop` and `down`, and what happens when a later request contradicts them.
//!
//! The table of conflicts is in `docs/internals/design/project-commands.md`.

use std::collections::BTreeSet;

use actors_state::store::{Transaction, View};
use project_plan::finished_stages;
use protocol::swarm::{
    CommandStage, CommandStep, ProjectCommand, command_step::Action, project_command::State,
};

use crate::control::Error;

/// What a request wants of its services.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Intention {
    Run,
    Stop,
}

impl Intention {
    /// Returns the intention of a step. A removal also stops its service.
    pub fn of(step: &CommandStep) -> Option<Self> {
        match step.action {
            Some(Action::Start(_)) => Some(Self::Run),
            Some(Action::Stop(_) | Action::Remove(_)) => Some(Self::Stop),
            Some(Action::DeleteVolume(_)) | None => None,
        }
    }
}

/// Returns the key under which a command is stored.
pub fn key(project: &str, id: &str) -> String {
    format!("{project}/{id}")
}

/// Returns the commands of a project, including those that have ended.
pub fn of_project(view: &View, project: &str) -> Vec<ProjectCommand> {
    let stored = view.states::<ProjectCommand>(&key(project, ""));
    stored.filter_map(|(key, _)| view.state(key)).collect()
}

fn unfinished(view: &View, project: &str) -> Vec<ProjectCommand> {
    let mut commands = of_project(view, project);
    commands.retain(|command| command.state() == State::Running);
    commands
}

fn is_removal(command: &ProjectCommand) -> bool {
    command.steps().any(|step| matches!(step.action, Some(Action::Remove(_))))
}

/// Whether `down` or `rm` is at work in a project.
pub fn is_being_removed(view: &View, project: &str) -> bool {
    unfinished(view, project).iter().any(is_removal)
}

/// Makes room for a request that wants something of some services, given by their names. Returns the names of those
/// for which an unfinished command wanted the opposite.
///
/// That command loses its steps for them, and gets an error. A removal is never undone halfway, so nothing can start in
/// its project until it has ended.
pub fn overrule(
    tx: &mut Transaction,
    project: &str,
    intention: Intention,
    services: &BTreeSet<&str>,
) -> Result<Vec<String>, Error> {
    if intention == Intention::Run && is_being_removed(tx, project) {
        return Err(Error::FailedPrecondition(format!(
            "services of project {project} are being removed: try again when that has ended"
        )));
    }

    let mut overruled_services = Vec::new();
    for mut command in unfinished(tx, project) {
        let dropped = drop_opposite_steps(&mut command, intention, services);
        let Some(CommandStep { name, .. }) = dropped.first() else { continue };

        command.errors.push(match intention {
            Intention::Run => format!("a later command has started service {name}"),
            Intention::Stop => format!(
                "a later command has stopped service {name}, so no further service was started"
            ),
        });
        tx.put_state(&key(project, &command.id), &command)?;
        overruled_services.extend(dropped.into_iter().map(|step| step.name));
    }
    Ok(overruled_services)
}

/// Removes and returns the unfinished steps that contradict an intention for some services.
fn drop_opposite_steps(
    command: &mut ProjectCommand,
    intention: Intention,
    services: &BTreeSet<&str>,
) -> Vec<CommandStep> {
    let is_opposite = |step: &mut CommandStep| {
        let wants_otherwise = Intention::of(step).is_some_and(|own| own != intention);
        wants_otherwise && services.contains(step.name.as_str())
    };

    let mut dropped = Vec::new();
    for stage in unfinished_stages(command) {
        dropped.extend(stage.steps.extract_if(.., is_opposite));
    }
    dropped
}

/// Keeps unfinished starts from undoing a later request that gives some services other files or replicas.
pub fn drop_outdated_changes(
    tx: &mut Transaction,
    project: &str,
    services: &BTreeSet<&str>,
) -> Result<(), Error> {
    for earlier in unfinished(tx, project) {
        let mut command = earlier.clone();
        let steps = unfinished_stages(&mut command).iter_mut().flat_map(|stage| &mut stage.steps);

        for step in steps.filter(|step| services.contains(step.name.as_str())) {
            if let Some(Action::Start(start)) = &mut step.action {
                start.sent_content = None;
                start.replicas = None;
            }
        }
        if command != earlier {
            tx.put_state(&key(project, &command.id), &command)?;
        }
    }
    Ok(())
}

fn unfinished_stages(command: &mut ProjectCommand) -> &mut [CommandStage] {
    let finished = finished_stages(command);
    command.stages.get_mut(finished..).unwrap_or_default()
}
