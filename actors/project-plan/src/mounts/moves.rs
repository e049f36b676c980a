//! Compares the recorded paths of a project with the disk of the node on which it is deployed. Data follows its project
//! folder, as under Compose, if that folder is provably the same.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    finding::{Finding, FindingCode},
    project_path::volume_of,
    remedy,
    swarm::{FolderState, MountPlace, ProjectCheckout, ProjectOrigin, ProjectRecord},
    wire::ServiceSpec,
};

use super::{
    incomplete_move::{IncompleteMove, MovedPath},
    links::{follow_links, record_links},
    sources::{starts_writer, writes_to},
};
use crate::moved_paths::follow_moves;

/// What has happened to the recorded paths of a node.
#[derive(Debug, Default)]
pub struct PathChanges {
    /// The new path of each project folder that has moved, by its old one. A path whose move is taken back leads to itself.
    pub moved_folders: BTreeMap<String, String>,
    /// Those of `moved_folders` that are data folders with a new key.
    pub renamed_folders: BTreeMap<String, String>,
    /// The paths that were replaced together with their project folder.
    pub replaced_paths: Vec<String>,
    /// The paths that are folders without any entry, and the paths inside places at which the client has found nothing.
    pub empty_paths: Vec<String>,
    /// The paths that the compose files still name, and that no longer exist.
    pub deleted_paths: Vec<String>,
    /// The paths in other folders that no longer exist, by their keys.
    pub lost_paths: BTreeMap<String, String>,
    /// The paths on which their nodes start no task without a permission, with the reasons.
    pub blocked_paths: BTreeMap<String, FolderState>,
    /// Where each path was before its project folder moved, by its present path.
    earlier_paths: BTreeMap<String, String>,
    /// The moved paths that may not have the newest data.
    incomplete_moves: BTreeMap<String, IncompleteMove>,
    /// Why no deployment from this checkout may mount a path, by that path.
    refusals: BTreeMap<String, String>,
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
        let Some(earlier) = place.project_folder(key).filter(|_| are_known) else {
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
    /// Detects what has happened to the recorded paths on the client's node since the last deployment, and returns that. The
    /// `checkout` is what the client sees there now. If the user has moved the project folder or changed a symbolic link,
    /// the paths in `record` follow: `/old/data` becomes `/new/data`.
    pub fn detect_and_follow(record: &mut ProjectRecord, checkout: &ProjectCheckout) -> Self {
        let origin = &checkout.origin.clone().unwrap_or_default();
        let mut changes = Self::default();

        // A changed link counts as a move, so that rollbacks follow it too.
        for link in follow_links(record, checkout) {
            changes.findings.push(link.finding());
            changes.moved_folders.insert(link.earlier, link.present);
        }

        for (key, place) in local_places(record, checkout) {
            let history = FolderHistory::of(key, place, origin);
            if let FolderHistory::MovedFrom(earlier) = &history {
                changes.move_place(key, place, earlier, &origin.folder);
            }
            changes.classify_path(key, place, &history, checkout, origin);
        }

        changes.empty_paths.extend(empty_inner_paths(record, checkout));
        changes
    }

    /// Lists the path of a place if the client has found it empty, missing, or replaced together with the project folder.
    /// `key` is its name in the compose files, such as `./data`.
    fn classify_path(
        &mut self,
        key: &str,
        place: &MountPlace,
        history: &FolderHistory,
        checkout: &ProjectCheckout,
        origin: &ProjectOrigin,
    ) {
        let path = place.path.clone();
        let found = checkout.found_paths.get(&path).cloned().unwrap_or_default();
        if found.has_no_entry {
            self.empty_paths.push(path.clone());
        }

        if found.is_missing && is_of_other_checkout(key, place, origin) {
            // The path was in another copy of the project, which may only have moved. Mounting it is refused.
            self.lost_paths.insert(key.to_owned(), path);
        } else if found.is_missing {
            // The path is the one that these compose files name, so the user may have deleted it on purpose.
            self.deleted_paths.push(path);
        } else if *history == FolderHistory::Replaced {
            self.replaced_paths.push(path);
        }
    }

    /// Rewrites the path of a place whose project folder has moved, and reports the move.
    fn move_place(&mut self, key: &str, place: &mut MountPlace, from: &str, to: &str) {
        self.moved_folders.insert(from.to_owned(), to.to_owned());
        let earlier_path = place.path.clone();
        follow_moves(&mut place.path, &self.moved_folders);
        self.earlier_paths.insert(place.path.clone(), earlier_path);

        let message = format!("{key} has moved with its project folder to {}", place.path);
        self.findings.push(FindingCode::FolderMoved.about(key, message));
    }

    /// Corrects what the client has seen of each path in `record` with the `states` that the nodes have reported. A node
    /// knows better, because it compares a path with the folder on which the last task has started.
    pub fn apply_node_reports(
        &mut self,
        states: &BTreeMap<String, FolderState>,
        record: &ProjectRecord,
        checkout: &ProjectCheckout,
    ) {
        for place in record.places.values() {
            let path = &place.path;
            let Some(state) = states.get(path) else { continue };

            self.record_incomplete_move(path, states, checkout);
            self.apply_folder_state(place, *state);
        }
    }

    /// Updates the lists of lost paths and the findings with the `state` that a node reports for the path of a place.
    fn apply_folder_state(&mut self, place: &MountPlace, state: FolderState) {
        let path = &place.path;

        match state {
            FolderState::Unrecorded => {
                // If the node would have recorded a start, no task has used the path yet, as after `create`, so no data
                // is missing. That does not hold for a moved path, whose tasks have started at the earlier one.
                let has_moved = self.earlier_paths.contains_key(path);
                if place.is_checked_by_node && !has_moved {
                    self.deleted_paths.retain(|other| other != path);
                }
            }
            // A superseded path is not lost, and has a refusal of its own.
            FolderState::Intact | FolderState::Superseded => self.clear_suspected_loss(path),
            FolderState::Replaced => {
                // A path that was replaced with its project folder already counts as lost, although it has files: those
                // of a new clone of the repository. Any other replacement is only reported.
                let counts_as_lost = self.replaced_paths.contains(path);
                if !counts_as_lost {
                    self.findings.push(replaced_folder(path));
                }
            }
            FolderState::DeletedEmpty | FolderState::Emptied | FolderState::Deleted => {
                // The node confirms the loss, and starts no task on the path without a permission.
                self.clear_suspected_loss(path);
                self.blocked_paths.insert(path.clone(), state);
            }
        }
    }

    fn record_incomplete_move(
        &mut self,
        path: &str,
        states: &BTreeMap<String, FolderState>,
        checkout: &ProjectCheckout,
    ) {
        let Some(earlier) = self.earlier_paths.get(path) else { return };
        let moved = MovedPath { earlier, present: path };
        let Some(incomplete) = IncompleteMove::of(moved, states, checkout) else { return };

        match incomplete {
            IncompleteMove::DataLost => self.replaced_paths.push(path.to_owned()),
            IncompleteMove::OtherFolder => self.findings.push(replaced_folder(path)),
            IncompleteMove::WrittenAtEarlierPath | IncompleteMove::NotUsedYet => {}
        }
        self.incomplete_moves.insert(path.to_owned(), incomplete);
    }

    /// Fails if a `planned` service could start on the wrong data at a moved path.
    pub fn check_moves(&self, planned: &[&ServiceSpec]) -> Result<(), String> {
        for (present, incomplete) in &self.incomplete_moves {
            let moved = MovedPath { earlier: &self.earlier_paths[present], present };

            if let Some(refusal) = incomplete.refusal(moved, planned) {
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Takes back each incomplete move of a path to which no `planned` service writes, so that the deployment of its writer
    /// notices the move again.
    pub fn take_back_unused_moves(&mut self, record: &mut ProjectRecord, planned: &[&ServiceSpec]) {
        for (key, place) in &mut record.places {
            let is_written = planned.iter().any(|spec| writes_to(spec, &place.path));
            if is_written || !self.incomplete_moves.contains_key(&place.path) {
                continue;
            }

            let earlier = &self.earlier_paths[&place.path];
            self.moved_folders.insert(earlier.clone(), earlier.clone());
            self.findings
                .retain(|finding| finding.subject != *key && finding.subject != place.path);
            place.path.clone_from(earlier);
        }
    }

    /// Refuses the blocked paths that lie in another checkout than this one. That checkout
    /// may only have moved, and a later deployment from there would then return to the old data.
    pub fn refuse_paths_of_other_checkouts(
        &mut self,
        project: &str,
        record: &ProjectRecord,
        checkout: &ProjectCheckout,
    ) {
        let local_origin = checkout.origin.as_ref().filter(|_| !checkout.node_id.is_empty());
        let local_folder = local_origin.map(|origin| origin.folder.as_str());

        for (key, place) in
            record.places.iter().filter(|(_, place)| self.blocked_paths.contains_key(&place.path))
        {
            let is_in_this_checkout = local_folder.is_some_and(|local| {
                place.project_folder(key).is_none_or(|folder| folder == local)
            });
            if is_in_this_checkout {
                continue;
            }

            let refusal = format!(
                "nothing was deployed, because the data of {key} was in {}, which was moved, \
                 deleted or replaced: put it back, or run `up` in its project folder; to start \
                 without it, run {command}",
                place.path,
                command = remedy::use_volume(volume_of(project, key), &place.node_id)
            );
            self.refusals.insert(place.path.clone(), refusal);
        }
    }

    /// Takes a path off the lists of paths that the client has found replaced or deleted.
    fn clear_suspected_loss(&mut self, path: &str) {
        self.replaced_paths.retain(|other| other != path);
        self.deleted_paths.retain(|other| other != path);
    }

    /// Lets the planned services start without the data of lost paths, and returns the paths that the plan of the data must
    /// name for that. `time` is in milliseconds since 1970.
    pub fn permit_fresh_starts(&self, specs: Vec<&mut ServiceSpec>, time: u128) -> Vec<String> {
        let mut named = BTreeSet::from_iter(self.replaced_paths.iter());

        for spec in specs {
            let blocked = Vec::from_iter(
                self.blocked_paths.iter().filter(|(path, _)| starts_writer(spec, path)),
            );
            let deleted = Vec::from_iter(
                self.deleted_paths.iter().filter(|path| expects_data_in(spec, path)),
            );
            if blocked.is_empty() && deleted.is_empty() {
                continue;
            }

            // A running task keeps its folder, so the permission may lie unused until another folder is lost too.
            let lost = blocked.iter().map(|(path, _)| *path).chain(deleted.iter().copied());
            let folders = Vec::from_iter(lost.map(String::as_str));
            spec.permit_fresh_start_on(&folders, time);

            let with_data =
                blocked.into_iter().filter(|(_, state)| **state != FolderState::DeletedEmpty);
            named.extend(with_data.map(|(path, _)| path).chain(deleted));
        }
        named.into_iter().cloned().collect()
    }

    /// Returns the lost paths that no `planned` service mounts, so that no advice sends the user back to them.
    pub fn lost_unmounted_paths(&self, planned: &[&ServiceSpec]) -> Vec<String> {
        let is_mounted = |path: &str| {
            let mut mounts = planned.iter().flat_map(|spec| spec.bind_mounts());
            mounts.any(|mount| Path::new(&mount.source).starts_with(path))
        };

        let missing = self.deleted_paths.iter().chain(self.lost_paths.values());
        missing.chain(self.blocked_paths.keys()).filter(|path| !is_mounted(path)).cloned().collect()
    }

    /// Fails if a deployment would mount a lost path, which its node would create empty.
    pub fn check(&self, is_mounted: impl Fn(&str) -> bool) -> Result<(), String> {
        let Some((key, path)) = self.lost_paths.iter().find(|(_, path)| is_mounted(path)) else {
            let refused = self.refusals.iter().find(|(path, _)| is_mounted(path));
            return refused.map_or(Ok(()), |(_, refusal)| Err(refusal.clone()));
        };

        Err(format!(
            "nothing was deployed, because the data of {key} was in {path}, which no longer \
             exists: put it back or mount its disk; or, to use what this project folder has, add \
             --reset-mounts"
        ))
    }
}

/// Returns the missing and empty paths inside the places that the client has found. A new mount hides nothing there.
fn empty_inner_paths(record: &ProjectRecord, checkout: &ProjectCheckout) -> Vec<String> {
    let places = Vec::from_iter(record.places.values().map(|place| &place.path));
    let exists =
        |place: &String| checkout.found_paths.get(place).is_some_and(|found| !found.is_missing);

    let mut paths = Vec::new();
    for (path, found) in &checkout.found_paths {
        let is_inner = !places.contains(&path)
            && places.iter().any(|&place| exists(place) && Path::new(path).starts_with(place));

        if is_inner && (found.is_missing || found.has_no_entry) {
            paths.push(path.clone());
        }
    }
    paths
}

fn replaced_folder(path: &str) -> Finding {
    let message = format!(
        "{path} was replaced since its last task started, and new tasks get the present files"
    );
    FindingCode::FolderMoved.about(path, message)
}

/// Whether a server writes to a path. The folder of a job does not exist before its first run, and may be deleted.
pub(crate) fn expects_data_in(spec: &ServiceSpec, path: &str) -> bool {
    !spec.is_job() && starts_writer(spec, path)
}

/// Marks the places that are not `stored` yet, if their nodes have reported `states` for them. A node records each
/// start only inside the project folder.
pub fn record_checked_places(
    record: &mut ProjectRecord,
    stored: &ProjectRecord,
    states: &BTreeMap<String, FolderState>,
) {
    for (key, place) in &mut record.places {
        if key.starts_with("./")
            && !stored.places.contains_key(key)
            && states.contains_key(&place.path)
        {
            place.is_checked_by_node = true;
        }
    }
}

/// Records in the places inside a project folder what identifies that folder, and likewise in those to which it links.
pub fn record_folder(record: &mut ProjectRecord, checkout: &ProjectCheckout) {
    record_links(record, checkout);

    let Some(origin) = &checkout.origin else { return };

    for (key, place) in local_places(record, checkout) {
        if place.project_folder(key).as_ref() == Some(&origin.folder) {
            place.folder_identity.clone_from(&origin.folder_identity);
        }
    }
}

/// Returns the places on the node of a checkout. A checkout on any other machine has none.
pub(super) fn local_places<'r>(
    record: &'r mut ProjectRecord,
    checkout: &ProjectCheckout,
) -> Vec<(&'r String, &'r mut MountPlace)> {
    let is_local =
        |place: &MountPlace| !checkout.node_id.is_empty() && place.node_id == checkout.node_id;

    record.places.iter_mut().filter(|(_, place)| is_local(place)).collect()
}

/// Whether a relative key, such as `../shared`, names another path in this project folder than the recorded one.
fn is_of_other_checkout(key: &str, place: &MountPlace, origin: &ProjectOrigin) -> bool {
    let steps_up = key.matches("../").count();
    let base = Path::new(&origin.folder).ancestors().nth(steps_up);
    let here = base.map(|base| base.join(key.trim_start_matches("../")));

    key.starts_with('.') && here.is_none_or(|here| here != Path::new(&place.path))
}

#[cfg(test)]
mod tests {
    use protocol::swarm::FoundPath;

    use super::*;

    #[test]
    fn missing_path_counts_as_empty_only_inside_a_place_that_exists() {
        let mut record = ProjectRecord::default();
        for path in ["/shop", "/shop/db", "/disk"] {
            let place = MountPlace { path: path.into(), ..Default::default() };
            record.places.insert(path.into(), place);
        }

        let mut checkout = ProjectCheckout::default();
        for path in ["/shop/modules", "/shop/db", "/disk", "/disk/cache"] {
            let missing = FoundPath { is_missing: true, ..Default::default() };
            checkout.found_paths.insert(path.into(), missing);
        }
        for path in ["/shop", "/shop/uploads"] {
            checkout.found_paths.insert(path.into(), FoundPath::default());
        }

        let changes = PathChanges::detect_and_follow(&mut record, &checkout);

        assert_eq!(changes.empty_paths, ["/shop/modules"]);
    }

    #[test]
    fn rollback_does_not_follow_a_move_that_was_taken_back() {
        let mut changes = PathChanges {
            moved_folders: [("/old".into(), "/new".into())].into(),
            earlier_paths: [("/new/data".into(), "/old/data".into())].into(),
            incomplete_moves: [("/new/data".into(), IncompleteMove::DataLost)].into(),
            ..Default::default()
        };
        let place = MountPlace { path: "/new/data".into(), ..Default::default() };
        let mut record =
            ProjectRecord { places: [("./data".into(), place)].into(), ..Default::default() };

        changes.take_back_unused_moves(&mut record, &[]);

        let facts = protocol::swarm::DataFacts {
            moved_folders: changes.moved_folders,
            ..Default::default()
        };
        let plan =
            crate::data::plan_data(&[], &[], &facts, &Default::default(), &Default::default());
        let mut sources = ["/old/data".to_owned(), "/old/conf".to_owned()];
        for source in &mut sources {
            follow_moves(source, &plan.record.moved_folders);
        }

        assert_eq!(sources, ["/old/data", "/new/conf"]);
        assert_eq!(record.places["./data"].path, "/old/data");
    }
}
