//! Plans and checks the request for a command, and stores the command.

use std::collections::BTreeSet;

use actors_state::store::{Transaction, View};
pub use projects::needs_volumes;
use projects::{deleted_volumes, edited_spec, steps};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    features::PROJECT_COMMANDS,
    id::ID_CHARS,
    swarm::{
        CommandRequest, CommandStep, ListLocalVolumesResponse, ProjectCommand, RevisionAuthor,
        Stack,
        command_step::{Action, RemovedKind},
        project_command::State,
    },
    wire::ServiceSpec,
};
use rollout::planner::is_change;

use super::{
    rights::{CommandRights, check_unprotected},
    snapshot,
};
use crate::{
    control::{
        Error,
        logic::{features::manager_without, service, task_payloads},
        validate::ValidService,
    },
    stacks::logic::{
        commands::{self, Intention},
        ending::{RolloutEnd, finish},
        observe, revisions,
        rights::check_takeover,
        submit::{check_name, unsupported_beyond},
    },
};

/// The largest encoded command. Its errors must still fit into a transaction with it.
const COMMAND_BYTES_MAX: usize = 256 << 10;

/// How many commands one project keeps. A new one displaces the oldest finished one.
const COMMANDS_PER_PROJECT_MAX: usize = 32;

/// How many commands all projects keep together.
const COMMANDS_MAX: usize = 1_000;

/// A command that is not stored yet. It is planned and checked on a view, outside the store's thread.
pub struct PlannedCommand {
    pub command: ProjectCommand,
    /// The IDs of the project's services in that view.
    service_ids: BTreeSet<String>,
}

/// Returns a stored command.
pub fn find(view: &View, project: &str, id: &str) -> Option<ProjectCommand> {
    view.state(&commands::key(project, id))
}

impl PlannedCommand {
    /// Plans a request, and checks that its author may do every step. `Unimplemented` tells the client to execute the
    /// command itself.
    pub fn new(
        view: &View,
        request: &CommandRequest,
        author: RevisionAuthor,
        volumes: ListLocalVolumesResponse,
    ) -> Result<Self, Error> {
        check_name(&request.project)?;
        if let Some(manager) = manager_without(view, PROJECT_COMMANDS) {
            let name = view.node_name(manager.id.as_str());
            return Err(Error::Unimplemented(format!("manager {name} is older than 0.6.0")));
        }

        let mut project = snapshot::take(view, request);
        project.volumes = volumes;
        project.may_delete_any_volume = !author.is_deployer;

        let mut command = projects::plan(request, &project).map_err(Error::FailedPrecondition)?;
        command.author = Some(author);
        unsupported_beyond(command.encoded_len(), COMMAND_BYTES_MAX, "bytes in a command")?;

        let rights = CommandRights::new(view, &command);
        if needs_volumes(request) && project.record.disposable_by.is_empty() {
            // The plan of a deployer would keep all volumes, which is not what it has asked for.
            rights.check_all_volumes()?;
        }
        for step in steps(&command) {
            rights.check_step(step)?;
            check_edit(view, step)?;
        }

        let volumes = Vec::from_iter(deleted_volumes(&command).map(|copy| copy.name.clone()));
        if !volumes.is_empty() {
            check_unprotected(view, &volumes)?;
        }

        let service_ids = project.services.into_iter().map(|service| service.id).collect();
        Ok(Self { command, service_ids })
    }

    /// Fails if the command would delete a volume to which the user has not agreed.
    pub fn check_confirmed(&self, request: &CommandRequest) -> Result<(), Error> {
        projects::check_confirmed(request, &self.command).map_err(Error::FailedPrecondition)
    }

    /// Whether the project still has the services for which the command was planned.
    fn is_current(&self, view: &View) -> bool {
        let present = observe::running(view, &self.command.project).into_values();
        present.map(|service| service.id).collect::<BTreeSet<_>>() == self.service_ids
    }

    /// Stores the command, unless an earlier attempt has done so. Earlier requests that contradict it give way.
    pub fn commit(self, tx: &mut Transaction, now: Timestamp) -> Result<(), Error> {
        let ProjectCommand { project, id, .. } = &self.command;
        if id.len() != ID_CHARS || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(Error::invalid(format!("the ID must have {ID_CHARS} letters and digits")));
        }
        if find(tx, project, id).is_some() {
            return Ok(());
        }
        if !self.is_current(tx) {
            let text = format!("the services of project {project} have just changed: try again");
            return Err(Error::FailedPrecondition(text));
        }

        make_room(tx, project)?;
        self.overrule_earlier_requests(tx, now)?;

        let key = commands::key(project, id);
        Ok(tx.put_state(&key, &ProjectCommand { advanced_at: Some(now), ..self.command })?)
    }

    /// Takes the services of this command out of the unfinished commands and the rollout that would undo it.
    fn overrule_earlier_requests(&self, tx: &mut Transaction, now: Timestamp) -> Result<(), Error> {
        let project = &self.command.project;
        let service_steps = Vec::from_iter(steps(&self.command).filter(|step| is_of_service(step)));
        let names = BTreeSet::from_iter(service_steps.iter().map(|step| step.name.as_str()));
        let intention = service_steps.first().and_then(|step| Intention::of(step));

        if let Some(intention) = intention {
            commands::overrule(tx, project, intention, &names)?;
        }
        if intention == Some(Intention::Run) {
            let changing = service_steps.iter().filter(|step| changes_files_or_replicas(step));
            let changed_names = changing.map(|step| step.name.as_str()).collect();
            commands::drop_outdated_changes(tx, project, &changed_names)?;
        } else {
            self.end_contrary_rollout(tx, &names, now)?;
        }
        Ok(())
    }

    /// Ends the rollout in progress if it would start services that this command stops or removes. A command for all
    /// services also means those that the rollout has yet to create.
    fn end_contrary_rollout(
        &self,
        tx: &mut Transaction,
        stopped: &BTreeSet<&str>,
        now: Timestamp,
    ) -> Result<(), Error> {
        let project = &self.command.project;
        let Some(mut stack) = tx.state::<Stack>(project) else { return Ok(()) };

        let is_for_all =
            removes_whole_project(&self.command) || stops_every_server(tx, project, stopped);
        let mut unwritten = stack.steps.iter().filter(|step| !step.is_done && is_change(step));
        let is_contrary = unwritten.any(|step| is_for_all || stopped.contains(step.name.as_str()));
        if !is_contrary || revisions::in_progress(&stack).is_none() {
            return Ok(());
        }

        check_takeover(tx, &self.command.author.clone().unwrap_or_default(), &stack)?;
        let reason = "a later command has stopped or removed its services".to_owned();
        finish(tx, &mut stack, RolloutEnd::Superseded(reason), now);
        Ok(tx.put_state(project, &stack)?)
    }
}

/// Whether a command is a `down` without the names of services. Only that deletes the revisions.
fn removes_whole_project(command: &ProjectCommand) -> bool {
    let removal_of_revisions = Some(Action::Remove(RemovedKind::Revisions.into()));
    steps(command).any(|step| step.action == removal_of_revisions)
}

/// Whether a project has servers, and all of them are among the `stopped` services. Jobs are never stopped.
fn stops_every_server(view: &View, project: &str, stopped: &BTreeSet<&str>) -> bool {
    let mut servers = observe::running(view, project);
    servers.retain(|_, service| !service.spec.as_ref().is_some_and(ServiceSpec::is_job));

    !servers.is_empty() && servers.keys().all(|name| stopped.contains(name.as_str()))
}

fn changes_files_or_replicas(step: &CommandStep) -> bool {
    let Some(Action::Start(start)) = &step.action else { return false };
    start.sent_content.is_some() || start.replicas.is_some()
}

fn is_of_service(step: &CommandStep) -> bool {
    match step.action {
        Some(Action::Stop(_) | Action::Start(_)) => true,
        Some(Action::Remove(kind)) => kind == i32::from(RemovedKind::Service),
        Some(Action::DeleteVolume(_)) | None => false,
    }
}

/// Refuses a start that would give its service an invalid spec, so that the command does not fail halfway.
fn check_edit(view: &View, step: &CommandStep) -> Result<(), Error> {
    let Some(Action::Start(_)) = step.action else { return Ok(()) };

    let present = service::get(view, &step.id)?;
    let spec = edited_spec(step, &present.spec).map_err(Error::invalid)?;
    task_payloads::check(view, &step.id, &ValidService::try_from(Some(spec))?)
}

/// Deletes the oldest finished command if the project has too many. Fails if there is no room even then.
fn make_room(tx: &mut Transaction, project: &str) -> Result<(), Error> {
    let stored = commands::of_project(tx, project);
    let mut count = stored.len() + 1;

    let ended = stored.iter().filter(|command| command.state() != State::Running);
    let oldest = ended.min_by_key(|command| command.advanced_at.unwrap_or_default().seconds);
    if let Some(oldest) = oldest.filter(|_| count > COMMANDS_PER_PROJECT_MAX) {
        tx.remove_state::<ProjectCommand>(&commands::key(project, &oldest.id))?;
        count -= 1;
    }

    unsupported_beyond(count, COMMANDS_PER_PROJECT_MAX, "commands in a project")?;
    unsupported_beyond(tx.states::<ProjectCommand>("").count() + 1, COMMANDS_MAX, "commands")
}
