//! Finds the file in a snapshot that a user has named.

use std::path::{Component, Path};

use actors_control::control::Error;
use actors_state::store::View;
use protocol::{
    project_path::FILE_NAME,
    swarm::{
        BackupSet, BackupSnapshot, FetchBackupFileRequest, SavedVolume, SnapshotItem, backup_item,
        backup_set::Kind,
    },
};

use super::{plan::short_name, records::snapshots_of};

/// A file in a recorded snapshot. The snapshot may turn out to lack it.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotFile {
    pub repository: String,
    pub snapshot_id: String,
    pub path: String,
    pub taken_at: i64,
}

/// Returns the file in the last snapshot that has its dump, volume or folder; `None` if no snapshot has that.
pub fn find(view: &View, request: &FetchBackupFileRequest) -> Result<Option<SnapshotFile>, Error> {
    if Path::new(&request.name).components().any(|part| part == Component::ParentDir) {
        return Err(Error::InvalidArgument("name the file without `..`".to_owned()));
    }

    let is_searched = |set: &BackupSet| {
        request.project.is_empty() || (set.kind() == Kind::Project && set.name == request.project)
    };
    let mut found = Vec::new();
    for set in view.all_states::<BackupSet>().filter(is_searched) {
        found.extend(find_in_set(view, &set, request).map(|file| (set.label(), file)));
    }

    if let [(first, _), (second, _), ..] = found.as_slice() {
        let name = &request.name;
        return Err(Error::InvalidArgument(format!(
            "both {first} and {second} have {name}: name the project with -p"
        )));
    }
    Ok(found.pop().map(|(_, file)| file))
}

fn find_in_set(
    view: &View,
    set: &BackupSet,
    request: &FetchBackupFileRequest,
) -> Option<SnapshotFile> {
    let repository = set.repository();
    let mut snapshots = snapshots_of(view, &repository);
    snapshots.retain(|snapshot| request.at == 0 || snapshot.taken_at <= request.at);

    snapshots.into_iter().find_map(|snapshot| {
        let path = path_in(&snapshot, &request.name, &set.name)?;
        let BackupSnapshot { id: snapshot_id, taken_at, .. } = snapshot;
        Some(SnapshotFile { repository: repository.clone(), snapshot_id, path, taken_at })
    })
}

fn path_in(snapshot: &BackupSnapshot, name: &str, project: &str) -> Option<String> {
    let Some(group) = &snapshot.group else {
        let is_meant =
            |item: &&SnapshotItem| item.kind() == backup_item::Kind::Dump && item.label == name;
        return snapshot.items.iter().find(is_meant).map(|item| item.path.clone());
    };

    snapshot.items.iter().zip(&group.volumes).find_map(|(item, volume)| {
        let inner = path_in_volume(name, volume, &item.label, project)?;
        Some(Path::new(&item.path).join(inner).display().to_string())
    })
}

/// Returns the part of a name that follows the name of a volume or folder.
fn path_in_volume<'n>(
    name: &'n str,
    volume: &SavedVolume,
    label: &str,
    project: &str,
) -> Option<&'n Path> {
    let without_dot = |path: &str| path.strip_prefix("./").unwrap_or(path).to_owned();
    let name = Path::new(name.strip_prefix("./").unwrap_or(name));

    let known_as = [&without_dot(label), &volume.name, short_name(&volume.name, project)];
    let inner = known_as.into_iter().find_map(|known| name.strip_prefix(known).ok())?;

    let is_file = volume.project_path().is_some_and(|path| path.is_file)
        || volume.copy.as_ref().is_some_and(|copy| copy.has_single_file);
    Some(if is_file && inner.as_os_str().is_empty() { Path::new(FILE_NAME) } else { inner })
}
