//! A command has the rights of its author. Each step needs the right to the call that would do the same, both when the
//! command is stored and when the step is done.

use actors_security::access::logic::deployer;
use actors_state::store::View;
use project_plan::{edited_spec, protection::check_none_protected};
use prost::Message;
use protocol::{
    rpc,
    swarm::{
        CommandStep, ProjectCommand, RemoveLocalVolumeRequest, RevisionAuthor,
        command_step::{Action, RemovedKind},
    },
    wire::{RemoveConfigRequest, RemoveNetworkRequest, RemoveSecretRequest},
};

use crate::{
    control::{Error, logic::service},
    stacks::logic::{
        data_record::protecting_projects,
        rights::{AuthorRights, revoked},
        submit::check_forget,
    },
};

/// What the author of a command may do in one state of the store.
pub(super) struct CommandRights<'v> {
    view: &'v View,
    author: RevisionAuthor,
    rights: AuthorRights<'v>,
}

impl<'v> CommandRights<'v> {
    pub(super) fn new(view: &'v View, command: &ProjectCommand) -> Self {
        let author = command.author.clone().unwrap_or_default();
        let rights = AuthorRights::new(view, &author);

        Self { view, author, rights }
    }

    /// Fails unless the author may do a step. For a stop or a start, that is the right to write the resulting spec.
    pub(super) fn check_step(&self, step: &CommandStep) -> Result<(), Error> {
        match &step.action {
            Some(Action::Stop(_) | Action::Start(_)) => {
                let present = service::get(self.view, &step.id)?;
                let spec = edited_spec(step, &present.spec).map_err(Error::invalid)?;
                self.rights.check_spec(&step.name, Some(&spec))
            }
            Some(Action::Remove(kind)) => {
                let kind = RemovedKind::try_from(*kind).map_err(|_| Error::incomplete())?;
                self.check_removal(kind, step)
            }
            Some(Action::DeleteVolume(copy)) => self.check_volume(&copy.name),
            None => Err(Error::incomplete()),
        }
    }

    /// Fails unless the author may remove the object of a step.
    fn check_removal(&self, kind: RemovedKind, step: &CommandStep) -> Result<(), Error> {
        let id = step.id.clone();

        match kind {
            RemovedKind::Service => self.rights.check_spec(&step.name, None),
            RemovedKind::Revisions => check_forget(self.view, &step.name, &self.author),
            RemovedKind::Secret => self.check_call(
                "/docker.swarmkit.v1.Control/RemoveSecret",
                &RemoveSecretRequest { secret_id: id },
            ),
            RemovedKind::Config => self.check_call(
                "/docker.swarmkit.v1.Control/RemoveConfig",
                &RemoveConfigRequest { config_id: id },
            ),
            RemovedKind::Network => self.check_call(
                "/docker.swarmkit.v1.Control/RemoveNetwork",
                &RemoveNetworkRequest { network_id: id, ..Default::default() },
            ),
        }
    }

    /// Fails unless the author may delete any volume, and not only those of a disposable project.
    pub(super) fn check_all_volumes(&self) -> Result<(), Error> {
        // No project has a volume without a name.
        self.check_volume("")
    }

    /// Checks the right to delete a volume.
    pub(super) fn check_volume(&self, name: &str) -> Result<(), Error> {
        let request = RemoveLocalVolumeRequest { name: name.to_owned(), ..Default::default() };
        self.check_call("/swarm.v1.LocalVolumes/RemoveLocalVolume", &request)
    }

    /// Fails unless the author could make the call with this gRPC path and request.
    fn check_call(&self, path: &str, request: &impl Message) -> Result<(), Error> {
        match &self.rights {
            AuthorRights::Unlimited => Ok(()),
            AuthorRights::Revoked(name) => Err(revoked(name)),
            AuthorRights::Deployer { .. } => {
                let method = rpc::find(path).expect("the method is in the table");
                deployer::check(&self.author.name, method, &request.encode_to_vec(), self.view)
            }
        }
    }
}

/// Checks that a command may delete a volume now. Any project can protect it, not only that of the command.
pub(crate) fn check_deletion(
    view: &View,
    command: &ProjectCommand,
    volume: &str,
) -> Result<(), Error> {
    check_unprotected(view, &[volume.to_owned()])?;
    CommandRights::new(view, command).check_volume(volume)
}

/// Fails if a project protects one of some volumes.
pub(super) fn check_unprotected(view: &View, volumes: &[String]) -> Result<(), Error> {
    check_none_protected(&protecting_projects(view, volumes)).map_err(Error::FailedPrecondition)
}
