//! Where a path is after its project folder has moved.

use std::{collections::BTreeMap, path::Path};

use rollout::plan::data::normalized;

/// Changes a path inside a folder that has moved. `moves` has the new path of each folder by its old one.
pub fn follow_moves(path: &mut String, moves: &BTreeMap<String, String>) {
    // In reverse order, an inner folder comes first.
    for (old, new) in moves.iter().rev() {
        let has_arrived = new.len() > old.len() && Path::new(path).starts_with(new);

        if !has_arrived && let Ok(rest) = Path::new(path).strip_prefix(old) {
            *path = normalized(&Path::new(new).join(rest));
            return;
        }
    }
}
