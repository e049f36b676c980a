//! Finds the file in a snapshot that a user has named.

use std::{
    cmp::Reverse,
    path::{Component, Path},
};

use actors_control::control::Error;
use actors_state::store::View;
use protocol::{
    project_path::FILE_NAME,
    swarm::{
        BackupSet, BackupSnapshot, FetchBackupFileRequest, SavedGroup, SavedVolume, SnapshotItem,
        backup_item, backup_set::Kind,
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

    // The snapshots of a volume are in another set while it is mounted together with a volume of that set.
    let mut found = Vec::new();
    for set in view.all_states::<BackupSet>() {
        found.extend(find_in_set(view, &set, request));
    }
    found.sort_by_key(|one| Reverse(one.number));

    let mut found = found.into_iter();
    let Some(newest) = found.next() else { return Ok(None) };
    if let Some(other) = found.find(|other| other.volume != newest.volume || other.volume.is_none())
    {
        return Err(Error::InvalidArgument(format!(
            "both {} and {} have {}: name the project with -p",
            newest.set_label, other.set_label, request.name
        )));
    }
    Ok(Some(newest.file))
}

/// The last snapshot of one set that fits a request.
struct Candidate {
    file: SnapshotFile,
    /// The number of its snapshot.
    number: u64,
    /// The name of its volume; `None` for a dump.
    volume: Option<String>,
    set_label: String,
}

fn find_in_set(
    view: &View,
    set: &BackupSet,
    request: &FetchBackupFileRequest,
) -> Option<Candidate> {
    let repository = set.repository();
    let mut snapshots = snapshots_of(view, &repository);
    snapshots.retain(|snapshot| request.at == 0 || snapshot.taken_at <= request.at);

    snapshots.iter().find_map(|snapshot| {
        let (path, volume) = match &snapshot.group {
            Some(group) => path_of_data(snapshot, group, set, request)
                .map(|(path, name)| (path, Some(name)))?,
            None => (path_of_dump(snapshot, set, request)?, None),
        };

        let BackupSnapshot { id, taken_at, .. } = snapshot;
        let file = SnapshotFile {
            repository: repository.clone(),
            snapshot_id: id.clone(),
            path,
            taken_at: *taken_at,
        };
        Some(Candidate { file, number: snapshot.number, volume, set_label: set.label() })
    })
}

fn is_searched(set: &BackupSet, request: &FetchBackupFileRequest) -> bool {
    request.project.is_empty() || (set.kind() == Kind::Project && set.name == request.project)
}

fn path_of_dump(
    snapshot: &BackupSnapshot,
    set: &BackupSet,
    request: &FetchBackupFileRequest,
) -> Option<String> {
    let is_meant =
        |item: &&SnapshotItem| item.kind() == backup_item::Kind::Dump && item.label == request.name;

    let dump = snapshot.items.iter().find(is_meant).filter(|_| is_searched(set, request))?;
    Some(dump.path.clone())
}

/// Returns the path of the named file, and the name of its volume.
fn path_of_data(
    snapshot: &BackupSnapshot,
    group: &SavedGroup,
    set: &BackupSet,
    request: &FetchBackupFileRequest,
) -> Option<(String, String)> {
    let project = if request.project.is_empty() { &set.name } else { &request.project };
    let is_of_project = |volume: &SavedVolume| short_name(&volume.name, project) != volume.name;

    let mut volumes = snapshot.items.iter().zip(&group.volumes);
    volumes.find_map(|(item, volume)| {
        if !is_searched(set, request) && !is_of_project(volume) {
            return None;
        }

        let inner = path_in_volume(&request.name, volume, &item.label, project)?;
        Some((Path::new(&item.path).join(inner).display().to_string(), volume.name.clone()))
    })
}

/// Returns the part of a name that follows the name of a volume or folder.
fn path_in_volume<'n>(
    name: &'n str,
    volume: &SavedVolume,
    label: &str,
    project: &str,
) -> Option<&'n Path> {
    // A folder has its dot, because `./data` and the volume `data` can both exist.
    let name = Path::new(name);
    let known_as = [label, &volume.name, short_name(&volume.name, project)];
    let inner = known_as.into_iter().find_map(|known| name.strip_prefix(known).ok())?;

    let is_file = volume.project_path().is_some_and(|path| path.is_file)
        || volume.copy.as_ref().is_some_and(|copy| copy.has_single_file);
    Some(if is_file && inner.as_os_str().is_empty() { Path::new(FILE_NAME) } else { inner })
}
