//! What `swarmctl volumes` says below its table: which paths in sent folders are data, and which data was left behind.

use std::path::Path;

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{DataPath, DataUse, LocalVolume, ProjectData, data_path::Reason, data_use::Kind},
};

/// Returns the notes about the listed volumes of a project, and about its record.
pub(super) fn of_project(volumes: &[LocalVolume], record: &ProjectData) -> Vec<Finding> {
    let mut notes = Vec::new();
    for volume in volumes {
        notes.extend(volume.data_paths.iter().map(|data| about_data(&volume.name, data)));
    }

    notes.extend(
        record.left_uses.iter().filter(|left| !is_deleted(left, record)).map(about_left_data),
    );
    notes
}

fn about_data(volume: &str, data: &DataPath) -> Finding {
    let subject = match data.path.as_str() {
        "" => format!("all of {volume}"),
        path => format!("{path} in {volume}"),
    };
    let reason = match data.reason() {
        Reason::Declared => "x-swarm.files declares it",
        Reason::UnknownContent => "it is not known which files were sent",
        Reason::FilledByTasks => "tasks have filled it",
        Reason::BeganEmpty => "the folder was empty or missing at first",
        Reason::IgnoredAndWritten => "Git ignores it, and a task has changed a sent file in it",
    };

    FindingCode::FolderVolume.about(volume, format!("{subject} is data, because {reason}"))
}

/// Whether a path that was left behind is gone. Only the machine with the project folder can tell.
fn is_deleted(left: &DataUse, record: &ProjectData) -> bool {
    let has_project_folder = record.origin.as_ref().is_some_and(|origin| {
        Path::new(&left.location).starts_with(&origin.folder) && Path::new(&origin.folder).is_dir()
    });

    left.kind() == Kind::NodePath && has_project_folder && !Path::new(&left.location).exists()
}

fn about_left_data(left: &DataUse) -> Finding {
    let place = match (left.kind(), left.subpath()) {
        (Kind::NodePath, _) => left.location.clone(),
        (_, "") => format!("volume {}", left.location),
        (_, part) => format!("{part} in volume {}", left.location),
    };

    let statement = format!("the earlier data of {} is left behind in {place}", left.target);
    FindingCode::DataLeftBehind.of_service(&left.service, statement)
}
