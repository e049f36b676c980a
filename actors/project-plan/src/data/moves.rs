//! Keeps the record of a project right after its folder has moved.

use std::collections::BTreeMap;

use protocol::swarm::ProjectData;

use crate::moved_paths::follow_moves;

/// Lets the places of a record follow their folders, and remembers the moves for rollbacks.
pub(super) fn record_moves(record: &mut ProjectData, moves: &BTreeMap<String, String>) {
    let uses = record.uses.iter_mut().chain(&mut record.read_only_uses);
    let locations = uses.chain(&mut record.left_uses).map(|one| &mut one.location);
    for path in locations.chain(record.moved_folders.values_mut()) {
        follow_moves(path, moves);
    }

    // A folder may have moved back. Among the new moves, a path that leads to itself is an exception from the move around it.
    record.moved_folders.retain(|old, new| old != new);
    record.moved_folders.extend(moves.clone());
}

/// Corrects the uses of the services that a failed or partial rollout has left with the paths from before a move.
pub(super) fn follow_recorded_moves(record: &mut ProjectData) {
    for one in &mut record.uses {
        follow_moves(&mut one.location, &record.moved_folders);
    }
}
