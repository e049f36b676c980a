//! Records that services have got another home, and that their paths have become volumes.

use std::path::Path;

use protocol::{
    project_path::FILE_NAME,
    swarm::{MountPlace, ProjectData, ProjectPath, ProjectRecord, Relocation, data_use::Kind},
    wire::{Mount, ServiceSpec, mount::Type},
};

/// How many moves a record keeps for rollbacks.
const MOVES_MAX: usize = 64;

/// A larger read-only folder may not fit a secret, so it stays a volume in later deployments.
const SENDABLE_BYTES_MAX: u64 = 500 << 10;

/// Makes later deployments and rollbacks choose the new home and the volumes. Places keep their IDs. A read-only path that
/// becomes a place gets one from `new_id`.
pub fn record_move(
    record: &mut ProjectRecord,
    moved: &Relocation,
    mut new_id: impl FnMut() -> String,
) {
    for (service, home) in &mut record.homes {
        if moved.services.contains(service) && *home == moved.from_node_id {
            home.clone_from(&moved.to_node_id);
        }
    }
    for path in &moved.paths {
        record_volume(record, path, &mut new_id);
    }

    let data = record.data.get_or_insert_default();
    for path in &moved.paths {
        record_uses(data, path);
    }

    data.relocations.push(moved.clone());
    if data.relocations.len() > MOVES_MAX {
        data.relocations.remove(0);
    }
}

/// Records that a path of a node, such as `./data`, was copied into a volume, so that later deployments mount the volume.
/// `record.places` says where each source of a bind mount lies. Sources inside the path, such as `./data/db`, become parts of
/// that volume.
///
/// A small read-only path gets no entry, because the next deployment can send it again as a secret.
fn record_volume(
    record: &mut ProjectRecord,
    moved: &ProjectPath,
    new_id: &mut impl FnMut() -> String,
) {
    // If the path was reached through a symbolic link, remember that. Should the data move back to this path, a later
    // deployment must still notice when the link points elsewhere.
    let MountPlace { link_folder_identity, link_path, .. } =
        record.places.get(&moved.key).cloned().unwrap_or_default();

    // Turn the recorded sources at and inside the path into parts of the volume.
    let part = |id| MountPlace { id, part_of: moved.key.clone(), ..Default::default() };
    for place in record.places.values_mut() {
        if place.node_id == moved.node_id && moved.provides(&place.path) {
            *place = part(place.id.clone());
        }
    }

    // Read-only sources inside the path may have no entry yet. Without one, they would still be mounted from the old path,
    // which no longer gets the writes.
    for inner in &moved.inner_paths {
        let Ok(rest) = Path::new(inner).strip_prefix(&moved.path) else { continue };
        let key = Path::new(&moved.key).join(rest).display().to_string();
        record.places.entry(key).or_insert_with(|| part(new_id()));
    }

    // The path itself is no part, but the whole volume. Written data keeps its ID, by which stored specs refer to it.
    let former_place = record.places.remove(&moved.key);
    let is_too_large_for_secret = moved.disk_bytes > SENDABLE_BYTES_MAX;
    if moved.is_written || is_too_large_for_secret {
        let id = match former_place {
            Some(place) if moved.is_written => place.id,
            Some(_) | None => new_id(),
        };
        let volume = MountPlace {
            id,
            is_file: moved.is_file,
            link_folder_identity,
            link_path,
            ..Default::default()
        };
        record.places.insert(moved.key.clone(), volume);
    }
}

/// Records that the data is in a volume now, so that no deployment takes it for left behind.
fn record_uses(data: &mut ProjectData, moved: &ProjectPath) {
    let uses = data.uses.iter_mut().chain(&mut data.read_only_uses);
    for data_use in uses.filter(|one| moved.provides(&one.location)) {
        data_use.set_kind(Kind::SentFolder);
        data_use.subpath = Some(part_of_copy(moved, &data_use.location));
        data_use.location = moved.name();
    }
    data.own_volumes.push(moved.name());
}

/// Returns the latest moves of a project, the oldest first.
pub(super) fn past_moves(record: &ProjectRecord) -> &[Relocation] {
    record.data.as_ref().map_or(&[], |data| &data.relocations)
}

/// Whether a move has taken a service or its data along. In an earlier revision, a service may have had another name.
pub(super) fn concerns(moved: &Relocation, spec: &ServiceSpec) -> bool {
    moved.services.iter().any(|name| name == spec.name()) || mounts_data_of(moved, spec)
}

/// Whether a spec mounts the original of data that has moved.
pub(super) fn mounts_data_of(moved: &Relocation, spec: &ServiceSpec) -> bool {
    spec.bind_mounts()
        .any(|mount| provider(&moved.paths, mount).is_some_and(|path| path.is_written))
}

/// Returns the path whose copy has the source of a bind mount.
pub(super) fn provider<'p>(paths: &'p [ProjectPath], mount: &Mount) -> Option<&'p ProjectPath> {
    paths.iter().find(|path| mount.r#type() == Type::Bind && path.provides(&mount.source))
}

/// Returns where a source is within the volume that a path has become.
pub(super) fn part_of_copy(original: &ProjectPath, source: &str) -> String {
    if original.is_file {
        return FILE_NAME.to_owned();
    }

    let inner = Path::new(source).strip_prefix(&original.path);
    inner.map(|inner| inner.display().to_string()).unwrap_or_default()
}
