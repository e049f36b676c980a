//! Decides which data `x-swarm: {protect: true}` keeps from being deleted. Every way to delete a volume asks here.

use std::collections::BTreeMap;

use protocol::swarm::{Project, ProjectData, data_use::Kind, project::Protection};

/// Returns the names of the volumes that a project protects: those that it has created, and those that it writes to.
pub fn protected_volumes(record: &ProjectData) -> Vec<&str> {
    if !record.is_protected {
        return Vec::new();
    }

    let volume_uses = record.uses.iter().filter(|data_use| data_use.kind() != Kind::NodePath);
    let written = volume_uses.map(|data_use| data_use.location.as_str());
    let created = record.own_volumes.iter().map(String::as_str);

    written.chain(created).collect()
}

/// Fails if a project protects a volume that a command would delete. `projects` has the names of such volumes, each with
/// its project, which need not be that of the command.
pub fn check_none_protected(projects: &BTreeMap<String, String>) -> Result<(), String> {
    let Some((volume, project)) = projects.first_key_value() else { return Ok(()) };

    Err(format!(
        "volume {volume} belongs to the protected project {project}: run `down` without --volumes, \
         and delete the other volumes with `swarmctl volume rm`"
    ))
}

/// Fails if the cluster has recorded a protection for a project.
pub fn check_record(project: &str, record: &ProjectData) -> Result<(), String> {
    if !record.is_protected {
        return Ok(());
    }

    Err(format!(
        "nothing was removed, because the project {project} is protected: run `down` without \
         --volumes, or first have an admin deploy it with `x-swarm: {{protect: false}}`"
    ))
}

/// Fails if the compose files ask for a protection, or seem to. The cluster records it only at the next `up`, and never
/// if it is misspelt.
pub(crate) fn check_files(project: &str, files: &Project) -> Result<(), String> {
    match &files.protection {
        None => Ok(()),
        Some(Protection::ProtectingFile(file)) => Err(format!(
            "nothing was removed, because the project {project} is protected by {file}: run `down` \
             without --volumes, or first set `protect` to false there"
        )),
        Some(Protection::UnreadProtection(warning)) => Err(format!(
            "nothing was removed, because the files seem to protect the project {project}: run \
             `down` without --volumes, or first correct or remove this: {warning}"
        )),
    }
}
