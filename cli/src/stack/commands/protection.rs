//! Keeps `down --volumes` from deleting the data of a protected project.

use compose::{DataSettings, Declared};
use protocol::swarm::ProjectData;
use swarm_client::Error;

/// Fails if the cluster has recorded a protection.
pub(super) fn check_record(project: &str, record: &ProjectData) -> Result<(), Error> {
    if !record.is_protected {
        return Ok(());
    }

    Err(Error::Failed(format!(
        "nothing was removed, because the project {project} is protected: run `down` without \
         --volumes, or first have an admin deploy it with `x-swarm: {{protect: false}}`"
    )))
}

/// Fails if the compose files ask for a protection, or seem to. The cluster records it only at the next `up`, and never
/// if it is misspelt.
pub(super) fn check_files(project: &str, settings: &DataSettings) -> Result<(), Error> {
    if let Some(Declared { place, value: true }) = &settings.protect {
        return Err(Error::Failed(format!(
            "nothing was removed, because the project {project} is protected by {}: run `down` \
             without --volumes, or first set `protect` to false there",
            place.file_name()
        )));
    }

    if let Some(warning) = &settings.unread_protection {
        return Err(Error::Failed(format!(
            "nothing was removed, because the files seem to protect the project {project}: run \
             `down` without --volumes, or first correct or remove this: {warning}"
        )));
    }
    Ok(())
}
