//! Keeps the checksums of mounted files on this machine, because a leader before 0.5.0 keeps none. Without them, an
//! edited file causes a warning instead of new tasks.

use std::{fs, os::unix::fs::DirBuilderExt, path::PathBuf};

use prost::Message;
use protocol::swarm::MountedFiles;

use crate::user_state;

pub(super) fn load(stack: &str) -> MountedFiles {
    let saved = folder().and_then(|folder| fs::read(folder.join(stack)).ok());
    MountedFiles::decode(saved.unwrap_or_default().as_slice()).unwrap_or_default()
}

/// Saves a record. It says when files were edited, so it is true even if nothing is deployed.
pub(super) fn save(stack: &str, record: &MountedFiles) {
    let Some(folder) = folder().filter(|_| !record.files.is_empty()) else { return };

    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    created.and_then(|()| fs::write(folder.join(stack), record.encode_to_vec())).ok();
}

fn folder() -> Option<PathBuf> {
    Some(user_state::folder()?.join("checksums"))
}
