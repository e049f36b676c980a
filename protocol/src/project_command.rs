//! What the stored command of a project does.

use crate::swarm::{
    CommandStep, ProjectCommand, VolumeCopy,
    command_step::{Action, RemovedKind},
};

impl ProjectCommand {
    /// Returns the steps of all stages, in their order.
    pub fn steps(&self) -> impl Iterator<Item = &CommandStep> {
        self.stages.iter().flat_map(|stage| &stage.steps)
    }

    /// Returns the copies of volumes that the command deletes.
    pub fn deleted_volumes(&self) -> impl Iterator<Item = &VolumeCopy> {
        self.steps().filter_map(|step| match &step.action {
            Some(Action::DeleteVolume(copy)) => Some(copy),
            Some(Action::Stop(_) | Action::Start(_) | Action::Remove(_)) | None => None,
        })
    }
}

impl CommandStep {
    /// Returns the object of the step for people, such as `service web` or `volume data on node-1`.
    pub fn describe_object(&self) -> String {
        let noun = match &self.action {
            Some(Action::DeleteVolume(copy)) => {
                return format!("volume {} on {}", copy.name, copy.node_name);
            }
            Some(Action::Stop(_) | Action::Start(_)) | None => "service",
            Some(Action::Remove(kind)) => match RemovedKind::try_from(*kind) {
                Ok(RemovedKind::Service) => "service",
                Ok(RemovedKind::Revisions) => "stack",
                Ok(RemovedKind::Secret) => "secret",
                Ok(RemovedKind::Config) => "config",
                Ok(RemovedKind::Network) => "network",
                Err(_) => "object",
            },
        };

        format!("{noun} {}", self.name)
    }
}
