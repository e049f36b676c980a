//! Plans and checks the request for a command, and stores the command.

use std::collections::BTreeSet;

use actors_state::store::{Transaction, View};
use project_plan::edited_spec;
pub use project_plan::needs_volumes;
use prost_types::Timestamp;
use protocol::{
    id::ID_CHARS,
    swarm::{
        CommandRequest, CommandStep, ListLocalVolumesResponse, ProjectCommand, RevisionAuthor,
        Stack,
        command_request::Verb,
        command_step::{Action, RemovedKind},
        project_command::State,
    },
    wire::ServiceSpec,
};
use rollout::{object::node::refusal_beside_docker, planner::is_change};

use super::{
    parts,
    rights::{CommandRights, check_unprotected},
    snapshot,
};
use crate::stacks::logic::rights::AuthorRights;
use crate::{
    control::{
        Error,
        logic::{docker_managers::docker_manager, service, task_payloads},
        validate::ValidService,
    },
    local_volumes::keep_listed_originals,
    stacks::logic::{
        commands::{self, Intention},
        data_record,
        ending::{RolloutEnd, finish},
        observe, revisions,
        rights::check_takeover,
        submit::check_name,
    },
};

/// How many commands one project keeps. A new one displaces the oldest finished one.
const COMMANDS_PER_PROJECT_MAX: usize = 32;

/// How many commands all projects keep together.
const COMMANDS_MAX: usize = 1_000;

/// By how many commands a stop or a removal may exceed both limits. A start can wait without end, and must not block them.
const RESERVE_FOR_STOPS: usize = 8;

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

/// Returns the index of the log at which a command was last written, without decoding the command.
pub fn stored_version(view: &View, project: &str, id: &str) -> Option<u64> {
    view.state_version::<ProjectCommand>(&commands::key(project, id))
}

impl PlannedCommand {
    /// Turns a request such as `stop` or `down` into the steps of a command, without storing anything. `volumes` are the
    /// volumes that the nodes have listed, which only `down -v` needs.
    ///
    /// Fails if the request is invalid, if this cluster cannot execute it, if the `author` lacks the right to a step, or
    /// if a step would delete a protected volume.
    pub fn new(
        view: &View,
        request: &CommandRequest,
        author: RevisionAuthor,
        volumes: ListLocalVolumesResponse,
    ) -> Result<Self, Error> {
        check_name(&request.project)?;
        if let Some(manager) = docker_manager(view) {
            let name = view.node_name(manager.id.as_str());
            return Err(Error::FailedPrecondition(refusal_beside_docker(name)));
        }

        check_upgraded(view, request)?;

        let mut project = snapshot::take(view, request);
        project.volumes = volumes;
        if let Some(reach) = AuthorRights::new(view, &author).reach() {
            reach.narrow_volumes(&mut project.volumes);
        }
        project.may_delete_any_volume = !author.is_deployer;

        let mut command =
            project_plan::plan(request, &project).map_err(Error::FailedPrecondition)?;
        command.author = Some(author);
        parts::check_size(request, &command)?;

        // `down -v` must not succeed and silently keep the volumes, so it is refused to an author who may not delete every
        // volume. The exception is a preview that was deployed with `--disposable`, for which the checks of the steps suffice.
        let rights = CommandRights::new(view, &command);
        let asks_to_delete_volumes = needs_volumes(request);
        let is_disposable_preview = !project.record.disposable_by.is_empty();
        if asks_to_delete_volumes && !is_disposable_preview {
            rights.check_all_volumes()?;
        }

        for step in command.steps() {
            rights.check_step(step)?;
            check_edit(view, step)?;
        }

        let deleted_names = Vec::from_iter(command.deleted_volumes().map(|copy| copy.name.clone()));
        if !deleted_names.is_empty() {
            check_unprotected(view, &deleted_names)?;
        }

        let service_ids = project.services.into_iter().map(|service| service.id).collect();
        Ok(Self { command, service_ids })
    }

    /// Fails if the command would delete a volume to which the user has not agreed.
    pub fn check_confirmed(&self, request: &CommandRequest) -> Result<(), Error> {
        project_plan::check_confirmed(request, &self.command).map_err(Error::FailedPrecondition)
    }

    /// Whether the project still has the services for which the command was planned.
    fn is_current(&self, view: &View) -> bool {
        let present = observe::running(view, &self.command.project).into_values();
        present.map(|service| service.id).collect::<BTreeSet<_>>() == self.service_ids
    }

    /// Stores the command or its first part, unless an earlier attempt has done so. Earlier requests that contradict it give way.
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

        make_room(tx, &self.command)?;
        self.overrule_earlier_requests(tx, now)?;
        if removes_whole_project(&self.command) {
            keep_listed_originals(tx, project)?;
        }

        let key = commands::key(project, id);
        let part = parts::first_part(tx, self.command);
        Ok(tx.put_state(&key, &ProjectCommand { advanced_at: Some(now), ..part })?)
    }

    /// Takes the services of this command out of the unfinished commands and the rollout that would undo it.
    fn overrule_earlier_requests(&self, tx: &mut Transaction, now: Timestamp) -> Result<(), Error> {
        let project = &self.command.project;
        let service_steps = Vec::from_iter(self.command.steps().filter(|step| is_of_service(step)));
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

/// Refuses a command while a manager of the previous release remains. `restart` goes on, so that a hanging service can be helped.
fn check_upgraded(view: &View, request: &CommandRequest) -> Result<(), Error> {
    if matches!(&request.verb, Some(Verb::Start(start)) if start.is_restart) {
        return Ok(());
    }

    let running = observe::running(view, &request.project);
    let specs = running.values().filter_map(|service| service.spec.as_ref());
    data_record::check_upgraded(view, &request.project, specs)
}

/// Whether a command is a `down` without the names of services. Only that deletes the revisions.
fn removes_whole_project(command: &ProjectCommand) -> bool {
    let removal_of_revisions = Some(Action::Remove(RemovedKind::Revisions.into()));
    command.steps().any(|step| step.action == removal_of_revisions)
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

/// Makes room for a command in its project, and in the cluster.
fn make_room(tx: &mut Transaction, command: &ProjectCommand) -> Result<(), Error> {
    let is_start = command.steps().any(|step| Intention::of(step) == Some(Intention::Run));
    let reserve = if is_start { 0 } else { RESERVE_FOR_STOPS };

    let of_project = commands::key(&command.project, "");
    make_room_among(tx, &of_project, COMMANDS_PER_PROJECT_MAX, reserve, "project")?;
    make_room_among(tx, "", COMMANDS_MAX, reserve, "cluster")
}

/// Forgets the oldest ended command with a key prefix, if there are `limit` commands with it. If none has ended, `reserve`
/// more commands are admitted.
fn make_room_among(
    tx: &mut Transaction,
    prefix: &str,
    limit: usize,
    reserve: usize,
    owner: &str,
) -> Result<(), Error> {
    let count = tx.states::<ProjectCommand>(prefix).count();
    if count < limit {
        return Ok(());
    }

    if let Some(key) = oldest_ended(tx, prefix) {
        tx.remove_state::<ProjectCommand>(&key)?;
    } else if count >= limit + reserve {
        return Err(Error::FailedPrecondition(format!(
            "nothing was changed, because the {owner} has {count} unfinished commands: try again \
             when some have ended"
        )));
    }
    Ok(())
}

/// Returns the key of the command that has ended first, among the keys with a prefix.
fn oldest_ended(view: &View, prefix: &str) -> Option<String> {
    let mut keys = Vec::from_iter(view.states::<ProjectCommand>(prefix).map(|(key, _)| key));
    keys.sort_by_cached_key(|key| view.state_version::<ProjectCommand>(key));

    let has_ended = |key: &&str| {
        view.state::<ProjectCommand>(key).is_some_and(|command| command.state() != State::Running)
    };
    keys.into_iter().find(has_ended).map(str::to_owned)
}
