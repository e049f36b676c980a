//! Leads the restore of a saved path to its present place, and records that it was filled.

use protocol::swarm::{LocalVolume, MountPlace, ProjectPath, ProjectRecord, SavedVolume};

/// Gives a saved path the place that its key has now. One that has become a volume is restored as that volume. Fails if it has
/// become a part of another volume.
pub fn follow_saved_path(copy: &mut LocalVolume, record: &ProjectRecord) -> Result<(), String> {
    let Some(path) = &mut copy.project_path else { return Ok(()) };
    let Some(place) = record.places.get(&path.key) else { return Ok(()) };

    if !place.part_of.is_empty() {
        return Err(format!(
            "{} is now in the volume of {}: use a later backup",
            path.key, place.part_of
        ));
    }

    if place.is_volume() {
        copy.project_path = None;
    } else {
        path.node_id.clone_from(&place.node_id);
        path.path.clone_from(&place.path);
    }
    Ok(())
}

/// Identifies the folder or file that a restore has made from an archive.
pub fn restoration(volume: &SavedVolume, found: &ProjectPath) -> String {
    format!("{} {}", volume.archive_id, found.identity)
}

/// Records that the node `target` has made `found` from the archive of a volume.
pub fn record_restored_path(
    record: &mut ProjectRecord,
    volume: &SavedVolume,
    found: &ProjectPath,
    target: &str,
) {
    // A place that the record has forgotten is known by its archive, so a repeated restore gives it the same ID.
    let forgotten = || MountPlace { id: volume.archive_id.clone(), ..Default::default() };
    let earlier = record.places.remove(&found.key).unwrap_or_else(forgotten);

    let restored = MountPlace {
        id: earlier.id,
        node_id: target.to_owned(),
        path: found.path.clone(),
        restoration: restoration(volume, found),
        // The next deployment must still notice if the link to this path points elsewhere.
        link_folder_identity: earlier.link_folder_identity,
        link_path: earlier.link_path,
        ..Default::default()
    };
    record.places.insert(found.key.clone(), restored);

    for place in record.places.values_mut().filter(|place| found.provides(&place.path)) {
        target.clone_into(&mut place.node_id);
        // The project folder may be a new one, which must not count as a loss of this data.
        place.folder_identity.clear();
    }
}
