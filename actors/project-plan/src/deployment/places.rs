//! Plans the next record of a project: lets its places follow a moved folder, has the mounts planned, refuses what would start
//! on the wrong data, and gives the places their IDs.

use std::collections::BTreeMap;

use protocol::{
    swarm::{
        FolderState, MountPlace, ObservedTasks, PlacedMount, PreparationRefusal, PrepareRequest,
        ProjectCheckout, ProjectRecord,
    },
    wire::{Mount, ServiceSpec, mount::Type},
};

use super::{PreparedDeployment, mounts::replace_bind_mounts, specs, specs_mut};
use crate::{
    DeployedProject,
    mounts::keys::MountKeys,
    mounts::links::follow_links_to_empty_folders,
    mounts::moves::{PathChanges, expects_data_in, record_checked_places, record_folder},
    mounts::renamed::{RenameEvidence, follow_renamed_folders},
    mounts::second_names::replace_second_names,
    mounts::superseded::check_no_superseded_path,
};

const NANOS_PER_MILLI: u128 = 1_000_000;

/// Decides the *place* of each bind mount, which is the path of a node or the volume that has the data of a source such as
/// `./data`. Rewrites the mounts and the constraints in a request to match. Adds to `prepared` the record of these decisions
/// for later deployments, the files to upload, and the paths that have moved or lost their data.
///
/// Fails if a mount cannot work, or if a service could start on empty or outdated data.
pub(super) fn plan(
    request: &mut PrepareRequest,
    project: &DeployedProject,
    tasks: &ObservedTasks,
    prepared: &mut PreparedDeployment,
) -> Result<(), PreparationRefusal> {
    let mut checkout = request.checkout.take().unwrap_or_default();
    let preparation = &mut prepared.preparation;
    let stored = &project.places;

    // If the user has moved the project folder, the recorded paths move with it.
    let mut after_moves = stored.clone();
    let mut changes = PathChanges::detect_and_follow(&mut after_moves, &checkout);

    // The files may name the same folder in another way, or another folder in the same way.
    let wanted = Vec::from_iter(specs(&request.services));
    let in_files = specs(&request.services).chain(specs(&request.unselected_services));
    let keys = MountKeys::new(in_files.collect(), &checkout, project);
    keys.follow_renamed_keys(&mut after_moves);
    changes.findings.extend(follow_links_to_empty_folders(&mut after_moves, &checkout, &wanted));

    // With `--reset-mounts`, the user asks to forget all earlier decisions.
    let mut base_record =
        if request.resets_places { ProjectRecord::default() } else { after_moves.clone() };
    let foreign_places = keys.take_foreign_places(&wanted, &mut base_record)?;

    // From here on, each folder has one name.
    let in_files =
        specs_mut(&mut request.services).chain(specs_mut(&mut request.unselected_services));
    preparation.findings.extend(replace_second_names(
        in_files.collect(),
        &mut checkout,
        project,
        &base_record,
    ));
    let mut record =
        replace_bind_mounts(request, &checkout, project, tasks, base_record, preparation)?;
    record.places.extend(foreign_places);

    record_checked_places(&mut record, &after_moves, &folder_states(request));
    check_paths(request, &checkout, project, &mut record, &mut changes)
        .map_err(|reason| PreparationRefusal { reason, ..Default::default() })?;

    // A node starts no task on a folder whose data has vanished, unless the spec permits that. Add the permission, and
    // keep the paths, so that the later plan of the data reports the loss to the user.
    let began_millis = began_unix_millis(request);
    let mut replaced_paths =
        changes.permit_fresh_starts(specs_mut(&mut request.services).collect(), began_millis);
    replaced_paths.extend(changes.lost_unmounted_paths(&Vec::from_iter(specs(&request.services))));

    // Complete the record, and let each mount refer to its place by ID.
    record_folder(&mut record, &checkout);
    record_former_homes(&mut record, stored);
    assign_ids(&mut record, [&after_moves, stored], &changes.renamed_folders, &project.id_prefix);
    keep_ids_of_renamed_folders(&mut record, &after_moves, &changes.renamed_folders);
    for spec in specs_mut(&mut request.services) {
        link_mounts(spec, &record);
    }

    preparation.findings.append(&mut changes.findings);
    preparation.placed_keys = record.places.keys().cloned().collect();
    prepared.record = record;
    prepared.moved_folders = changes.moved_folders;
    prepared.replaced_paths = replaced_paths;
    prepared.empty_paths = changes.empty_paths;
    Ok(())
}

/// Returns when the deployment began, in milliseconds since 1970, or 0 if the request does not say.
fn began_unix_millis(request: &PrepareRequest) -> u128 {
    let nanos = request.ticket.as_ref().map_or(0, |ticket| ticket.unix_nanos);
    u128::try_from(nanos).unwrap_or_default() / NANOS_PER_MILLI
}

fn folder_states(request: &PrepareRequest) -> BTreeMap<String, FolderState> {
    let mut states = BTreeMap::new();
    for (path, state) in request.answers.iter().flat_map(|answers| &answers.folder_states) {
        states.insert(path.clone(), FolderState::try_from(*state).unwrap_or_default());
    }
    states
}

/// Fails if a planned service could start on empty or outdated data. Takes back the moves that no planned service confirms.
fn check_paths(
    request: &PrepareRequest,
    checkout: &ProjectCheckout,
    project: &DeployedProject,
    record: &mut ProjectRecord,
    changes: &mut PathChanges,
) -> Result<(), String> {
    let planned = Vec::from_iter(specs(&request.services));
    if let Some(answers) = &request.answers {
        let evidence =
            RenameEvidence { planned: &planned, uses: &project.record.uses, checkout, answers };
        follow_renamed_folders(record, &evidence, changes);
    }

    changes.apply_node_reports(&folder_states(request), record, checkout);
    changes.refuse_paths_of_other_checkouts(&request.project, record, checkout);

    check_no_superseded_path(&request.project, record, &folder_states(request), &planned)?;
    changes.check(|path| planned.iter().any(|spec| expects_data_in(spec, path)))?;
    changes.check_moves(&planned)?;
    changes.take_back_unused_moves(record, &planned);
    Ok(())
}

/// Remembers the home that each service has left last, because a rollback can bring that pin back.
fn record_former_homes(record: &mut ProjectRecord, stored: &ProjectRecord) {
    record.former_homes.clear();

    for (service, home) in &record.homes {
        let left_now = stored.homes.get(service).filter(|old| !old.is_empty() && *old != home);
        if let Some(former) = left_now.or(stored.former_homes.get(service)) {
            record.former_homes.insert(service.clone(), former.clone());
        }
    }
}

/// Gives each place the ID that an `earlier` record has for its key and location, or else a new one. The ID of a `renamed`
/// folder does not stay at its path.
fn assign_ids(
    record: &mut ProjectRecord,
    earlier: [&ProjectRecord; 2],
    renamed: &BTreeMap<String, String>,
    id_prefix: &str,
) {
    for (number, (key, place)) in record.places.iter_mut().enumerate() {
        let mut of_key = earlier.iter().filter_map(|earlier| earlier.places.get(key));

        place.id = match of_key
            .find(|earlier| earlier.has_location_of(place) && !renamed.contains_key(&earlier.path))
        {
            Some(earlier) => earlier.id.clone(),
            None => format!("{id_prefix}-{number}"),
        };
    }
}

/// Gives a folder that has moved to a new key the ID of its earlier key, because it is the same data.
fn keep_ids_of_renamed_folders(
    record: &mut ProjectRecord,
    earlier: &ProjectRecord,
    moves: &BTreeMap<String, String>,
) {
    for old in earlier.places.values() {
        let Some(path) = moves.get(&old.path) else { continue };

        let is_moved = |new: &&mut MountPlace| new.node_id == old.node_id && new.path == *path;
        if let Some(place) = record.places.values_mut().find(is_moved) {
            place.id.clone_from(&old.id);
        }
    }
}

/// Completes the facts of the mounts that a spec has got for the bind mounts in its files. A file that has become a secret
/// needs none, and neither does a bind mount outside the project folder that has no place.
fn link_mounts(spec: &mut ServiceSpec, record: &ProjectRecord) {
    let mut facts = spec.places().cloned().unwrap_or_default();
    let mounts = spec.container().map_or(&[][..], |container| &container.mounts);

    let mut linked = Vec::new();
    for PlacedMount { target, key, .. } in facts.mounts {
        let Some(mount) = mounts.iter().find(|mount| mount.target == target) else { continue };
        let place = record.places.get(&key).filter(|place| is_mount_of(mount, place));

        let is_volume = mount.r#type() != Type::Bind;
        if is_volume || place.is_some() || key.starts_with("./") {
            let place_id = place.map(|place| place.id.clone()).unwrap_or_default();
            linked.push(PlacedMount { target, key, place_id });
        }
    }
    linked.sort_by(|one, other| one.target.cmp(&other.target));

    facts.mounts = linked;
    spec.set_places(facts);
}

/// Whether a mount uses the place of its key. A source that is no longer written may be mounted from another checkout.
fn is_mount_of(mount: &Mount, place: &MountPlace) -> bool {
    if mount.r#type() == Type::Bind { mount.source == place.path } else { place.path.is_empty() }
}
