//! What a user can do, and how that changes the project. `round.rs` has the commands of each step.

use super::{
    mounts::Mount,
    project::{IMAGE_VERSIONS, Project, Service},
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Up,
    Down,
    Stop,
    Start,
    Restart(Service),
    /// A file that the build copies into the image of `web` changes.
    EditSource,
    /// In the writable folder of `web`, one file changes, one is added and one is removed.
    EditApp,
    /// The read-only files of `web` change.
    EditConfig,
    /// A variable in `.env` changes.
    EditVariable,
    /// The service `extra` is added to the compose file, or removed from it.
    EditFile,
    /// The migration gets another file.
    EditSql,
    /// The migration fails, and is then corrected.
    MendMigration,
    /// `db` gets the next version of its image.
    NewImage,
    AddMount(Service, Mount),
    RemoveMount(Service, Mount),
    /// The mount takes the place of what `db` has at the same path.
    ReplaceMount(Mount),
    /// The user deploys from the other one of two checkouts.
    ChangeCheckout,
    /// While the project is stopped, the link is pointed at a restored copy of its folder.
    RepointLink,
    UpWithProfile,
    /// `exec` writes a token.
    Exec,
    Run(Service),
    /// `tool` runs with `-v`, and a volume of `db`.
    RunWithVolume(Mount),
    /// `web` runs with `-v`, and a folder of the project.
    RunWithFolder,
    /// While the project is stopped, the files of `web` are edited, and `web` runs.
    RunAfterEdit,
    /// The service runs in a clone from which nothing is deployed.
    RunInScratchClone(Service),
    /// `docker stop` ends the container of `web`.
    StopContainer,
    /// All engines restart.
    RestartEngines,
    BuildThenUp,
    UpOne,
    ForceRecreate,
    Scale,
    RenewVolumes,
    DownWithVolumes,
}

impl Step {
    /// Makes the step's change to the project, if it has one.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most steps leave the project as it is")]
    pub(super) fn edit(self, project: &mut Project) {
        match self {
            Self::EditFile if project.has(Service::Extra) => {
                project.optional_services.remove(&Service::Extra);
            }
            Self::EditFile => {
                project.optional_services.insert(Service::Extra);
            }
            Self::NewImage => project.image_version = (project.image_version + 1) % IMAGE_VERSIONS,
            Self::AddMount(service, mount) => editable_mounts(project, service).push(mount),
            Self::RemoveMount(service, mount) => {
                editable_mounts(project, service).retain(|other| *other != mount);
            }
            Self::ReplaceMount(mount) => {
                project.db_mounts.retain(|other| other.target() != mount.target());
                project.db_mounts.push(mount);
            }
            Self::ChangeCheckout => project.has_changed_checkout = true,
            _ => {}
        }
    }
}

/// Only the mounts of `db` and `web` are edited.
fn editable_mounts(project: &mut Project, service: Service) -> &mut Vec<Mount> {
    if service == Service::Db { &mut project.db_mounts } else { &mut project.web_mounts }
}
