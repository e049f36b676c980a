//! Fits a command into its record. A stop or a removal of any size is done in *parts*.
//!
//! The leader stores the first steps that fit. Once they are done, the client repeats its request, whose plan then begins
//! with the steps that were left out.

use std::mem;

use actors_placement::{lost::is_lost, singleton::is_live};
use actors_state::store::View;
use project_plan::needs_volumes;
use prost::Message;
use protocol::swarm::{
    CommandRequest, CommandStep, ProjectCommand, command_request::Verb, command_step::Action,
    remove_verb::Scope,
};

use crate::control::Error;

/// The largest encoded command. Its errors, and the end of a rollout, must still fit into a transaction with it.
pub(crate) const COMMAND_BYTES_MAX: usize = 512 << 10;

/// What a part keeps of the lists that grow with a project, so that most of its room is left for steps.
const PART_FINDINGS_MAX: usize = 20;
const PART_HOOK_TASKS_MAX: usize = 1_000;

/// The most bytes that the tag and the length of a nested message need.
const FRAME_BYTES_MAX: usize = 4;

/// Fails if a command is too large for its record, and cannot be done in parts.
pub(super) fn check_size(request: &CommandRequest, command: &ProjectCommand) -> Result<(), Error> {
    let bytes = command.encoded_len();
    if bytes <= COMMAND_BYTES_MAX || has_parts(request) {
        return Ok(());
    }

    let is_whole =
        |verb: &Verb| matches!(verb, Verb::Remove(all) if all.scope() == Scope::WholeProject);
    let remedy = if request.verb.as_ref().is_some_and(is_whole) {
        "first remove the services with `swarmctl down`, and then delete their volumes"
    } else {
        "name fewer services at a time"
    };
    Err(Error::FailedPrecondition(format!(
        "nothing was changed, because the steps of this command need {} KiB, and the limit is {} \
         KiB: {remedy}",
        bytes.div_ceil(1 << 10),
        COMMAND_BYTES_MAX >> 10
    )))
}

/// Whether the repetition of a request plans exactly the steps that are still to do. A restart would begin again, and the
/// other removals find their hooks and volumes through services that an earlier part would have removed.
fn has_parts(request: &CommandRequest) -> bool {
    match &request.verb {
        Some(Verb::Stop(_)) => true,
        Some(Verb::Remove(removal)) => match removal.scope() {
            Scope::WholeProject | Scope::NamedServices => !needs_volumes(request),
            Scope::ServicesWithoutRuns | Scope::EndedServices => false,
        },
        Some(Verb::Start(_)) | None => false,
    }
}

/// Returns a command that has passed [`check_size`] as it is stored: whole if it fits, and otherwise its first part.
pub(super) fn first_part(view: &View, mut command: ProjectCommand) -> ProjectCommand {
    if command.encoded_len() <= COMMAND_BYTES_MAX {
        return command;
    }

    drop_finished_steps(view, &mut command);
    command.findings.truncate(PART_FINDINGS_MAX);
    command.stages.iter_mut().flat_map(|stage| &mut stage.steps).for_each(limit_hook_tasks);

    with_steps_that_fit(command)
}

/// Drops the steps for services that earlier parts have stopped, so that each part makes progress. A service with a task
/// that has not ended must still be awaited, unless the node of that task is down.
fn drop_finished_steps(view: &View, command: &mut ProjectCommand) {
    let has_live_task = |step: &CommandStep| {
        view.tasks_of_service(&step.id.as_str().into())
            .any(|task| is_live(task) && !is_lost(view, task))
    };
    for stage in &mut command.stages {
        stage.steps.retain(|step| !step.changes_nothing || has_live_task(step));
    }
    command.stages.retain(|stage| !stage.steps.is_empty());
}

/// Cuts a command off before the first step that exceeds [`COMMAND_BYTES_MAX`], and marks it as partial if there is one.
fn with_steps_that_fit(mut command: ProjectCommand) -> ProjectCommand {
    let stages = mem::take(&mut command.stages);
    // The mark needs room too, so it is set before the command is measured.
    command.is_partial = true;
    let mut bytes = command.encoded_len();

    for mut stage in stages {
        let steps = mem::take(&mut stage.steps);
        bytes += stage.encoded_len() + FRAME_BYTES_MAX;

        for step in steps {
            bytes += step.encoded_len() + FRAME_BYTES_MAX;
            if bytes > COMMAND_BYTES_MAX {
                break;
            }
            stage.steps.push(step);
        }

        if !stage.steps.is_empty() {
            command.stages.push(stage);
        }
        if bytes > COMMAND_BYTES_MAX {
            return command;
        }
    }

    command.is_partial = false;
    command
}

/// The hooks of the other tasks still run, but their failures are not reported.
fn limit_hook_tasks(step: &mut CommandStep) {
    if let Some(Action::Stop(stop)) = &mut step.action {
        stop.tasks_with_hooks.truncate(PART_HOOK_TASKS_MAX);
    }
}
