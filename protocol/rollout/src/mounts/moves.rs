//! Compares the recorded paths of a project with the disk of the node on which it is deployed. Data follows its project
//! folder, as under Compose, if that folder is provably the same.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{MountPlace, ProjectOrigin, StackPlaces},
};

use crate::plan::data::follow_moves;

/// What has happened to the recorded paths of a node.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct PathChanges {
    /// The new path of each project folder that has moved, by its old one.
    pub moved_folders: BTreeMap<String, String>,
    /// The paths that were replaced together with their project folder.
    pub replaced_paths: Vec<String>,
    /// The paths that the compose files still name, and that no longer exist.
    pub deleted_paths: Vec<String>,
    /// The paths in other folders that no longer exist, by their keys.
    pub lost_paths: BTreeMap<String, String>,
    pub findings: Vec<Finding>,
}

/// How a project folder relates to the one in which a place was recorded.
#[derive(PartialEq)]
enum FolderHistory {
    MovedFrom(String),
    /// It is another folder at the same path.
    Replaced,
    /// It is the same folder at the same path, or an unrelated one, or nothing is known.
    Uneventful,
}

impl FolderHistory {
    fn of(key: &str, place: &MountPlace, origin: &ProjectOrigin) -> Self {
        let are_known = !place.folder_identity.is_empty() && !origin.folder_identity.is_empty();
        let Some(earlier) = folder_of(key, place).filter(|_| are_known) else {
            return Self::Uneventful;
        };

        let has_same_path = earlier == origin.folder;
        let is_same_folder = place.folder_identity == origin.folder_identity;
        if is_same_folder && !has_same_path {
            Self::MovedFrom(earlier)
        } else if has_same_path && !is_same_folder {
            Self::Replaced
        } else {
            Self::Uneventful
        }
    }
}

impl PathChanges {
    /// Lets the places on a node follow their folder, which is now `origin`, and finds those that are gone.
    pub fn follow(
        places: &mut StackPlaces,
        node_id: &str,
        origin: &ProjectOrigin,
        exists: impl Fn(&Path) -> bool,
    ) -> Self {
        let mut changes = Self::default();

        for (key, place) in places.paths.iter_mut().filter(|(_, place)| place.node_id == node_id) {
            let history = FolderHistory::of(key, place, origin);
            if let FolderHistory::MovedFrom(earlier) = &history {
                changes.moved_folders.insert(earlier.clone(), origin.folder.clone());
                follow_moves(&mut place.path, &changes.moved_folders);

                let message = format!("{key} has moved with its project folder to {}", place.path);
                changes.findings.push(FindingCode::FolderMoved.about(key, message));
            }

            let path = place.path.clone();
            let is_missing = !exists(Path::new(&path));
            if is_missing && is_of_other_checkout(key, place, origin) {
                changes.lost_paths.insert(key.clone(), path);
            } else if is_missing {
                changes.deleted_paths.push(path);
            } else if history == FolderHistory::Replaced {
                changes.replaced_paths.push(path);
            }
        }
        changes
    }

    /// Fails if a deployment would mount a lost path, which its node would create empty.
    pub fn check(&self, is_mounted: impl Fn(&str) -> bool) -> Result<(), String> {
        let Some((key, path)) = self.lost_paths.iter().find(|(_, path)| is_mounted(path)) else {
            return Ok(());
        };

        Err(format!(
            "nothing was deployed, because the data of {key} was in {path}, which no longer \
             exists: put it back or mount its disk; or, to use what this project folder has, add \
             --reset-mounts"
        ))
    }
}

/// Records in the places inside a project folder what identifies that folder.
pub fn record_folder(places: &mut StackPlaces, node_id: &str, origin: &ProjectOrigin) {
    for (key, place) in places.paths.iter_mut().filter(|(_, place)| place.node_id == node_id) {
        if folder_of(key, place).as_ref() == Some(&origin.folder) {
            place.folder_identity.clone_from(&origin.folder_identity);
        }
    }
}

/// Returns the project folder in which a place was recorded: `/srv/shop` for `./pg` at `/srv/shop/pg`.
pub fn folder_of(key: &str, place: &MountPlace) -> Option<String> {
    place.project_folder(key)
}

/// Whether a relative key, such as `../shared`, names another path in this project folder than the recorded one.
fn is_of_other_checkout(key: &str, place: &MountPlace, origin: &ProjectOrigin) -> bool {
    let steps_up = key.matches("../").count();
    let base = Path::new(&origin.folder).ancestors().nth(steps_up);
    let here = base.map(|base| base.join(key.trim_start_matches("../")));

    key.starts_with('.') && here.is_none_or(|here| here != Path::new(&place.path))
}
