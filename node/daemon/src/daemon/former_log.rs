//! The raft log of a node that is no longer a member of its raft group. After a demotion, the log is deleted. After
//! `--force-new-cluster` on another manager, the log may have the only copy of some writes, so it is set aside. The
//! manager's copies of the cluster's images are deleted or set aside with the log.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use actors_state::log::{self, Disk as _};
use anyhow::{Context, Result};
use node_images::BlobStore;
use node_os::atomic_file::{MODE_PRIVATE, sync_folder, write_durable};
use protocol::remedy;

use crate::{
    disk::FileDisk,
    state_directory::{CERTIFICATES, FORMER_MANAGER, IMAGES, RAFT, RAFT_GONE, RAFT_REPAIRED},
};

/// Whether a folder contains a log. A log whose creation was interrupted by a crash does not count,
/// because its raft ID is unknown.
pub(crate) fn has_log(folder: &Path) -> Result<bool> {
    let names = FileDisk::new(folder).list().context("cannot read raft directory")?;
    Ok(!log::is_uninitialized(names))
}

/// Deletes the raft log and the images of a former manager. With its old log, the node would return
/// from a promotion as the removed member, which the raft group refuses for ever.
pub(super) fn delete(state: &Path) -> Result<()> {
    let folder = state.join(RAFT);
    if folder.exists() {
        tracing::info!("node is no longer a manager, removing raft state");
        delete_images(state);
        // Renamed first: a partly deleted log would count as damaged.
        fs::rename(&folder, state.join(RAFT_GONE)).context("cannot remove old raft state")?;
    }
    finish_deletion(state)
}

/// Deletes the blobs of the cluster's images. Their folder stays, because it may be a mount point.
pub(super) fn delete_images(state: &Path) {
    // The store is opened only to delete, so it needs no space.
    let quota_bytes = 0;
    BlobStore::open(state.join(IMAGES), quota_bytes).retain(|_digest, _modified| false);
}

/// Deletes a raft folder that was renamed for its deletion, if there is one. A crash may have left it behind.
pub(super) fn finish_deletion(state: &Path) -> Result<()> {
    match fs::remove_dir_all(state.join(RAFT_GONE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).context("cannot remove old raft state")
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Moves the log, if there is one, into a state directory of its own, and tells the operator.
pub(super) fn set_aside(state: &Path) -> Result<()> {
    let raft = state.join(RAFT);
    if !raft.exists() || !has_log(&raft)? {
        return Ok(());
    }

    let folder = free_folder(state);
    move_into(state, &folder)
        .with_context(|| format!("cannot move the raft log to {}", folder.display()))?;

    let inspect = remedy::inspect_state(folder.display());
    let delete = remedy::delete_folder(folder.display());
    tracing::warn!(
        "manager was removed and has seen no demotion, raft log set aside: after a forced recovery \
         it may have writes that the cluster lacks. {inspect} lists its objects; a \
         locked one needs --unlock-key-file. To continue with it, stop all managers, swap \
         certificates/, images/ and raft/ of this one with those in that folder, start it with \
         --force-new-cluster, and let the others join with new state directories. It has the \
         secrets of the cluster: delete it with {delete}"
    );
    Ok(())
}

/// Returns the first of `former-manager.1`, `former-manager.2` and so on that has no log. The
/// folder may already exist if an earlier attempt was interrupted.
pub(super) fn free_folder(state: &Path) -> PathBuf {
    let mut folders = (1..u32::MAX).map(|number| state.join(format!("{FORMER_MANAGER}{number}")));
    folders.find(|folder| !folder.join(RAFT).exists()).expect("one is free")
}

/// Returns the folders such as `former-manager.1` that exist.
pub(super) fn numbered_folders(state: &Path) -> io::Result<Vec<PathBuf>> {
    let mut folders = Vec::new();

    for entry in fs::read_dir(state)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(FORMER_MANAGER) {
            folders.push(entry.path());
        }
    }
    Ok(folders)
}

/// Moves the log and the images into `folder`. The certificates are copied first and durably,
/// because the log cannot be read without the key file among them.
fn move_into(state: &Path, folder: &Path) -> io::Result<()> {
    copy_private_files(&state.join(CERTIFICATES), &folder.join(CERTIFICATES))?;

    // What an abandoned repair has left here would count as the replacement of this log.
    if folder.join(RAFT_REPAIRED).exists() {
        fs::remove_dir_all(folder.join(RAFT_REPAIRED))?;
    }
    sync_folder(folder)?;
    sync_folder(state)?;

    // An error is ignored, because the folder of the images may be absent, or a mount point that cannot move.
    fs::rename(state.join(IMAGES), folder.join(IMAGES)).ok();
    fs::rename(state.join(RAFT), folder.join(RAFT))?;
    sync_folder(folder)?;
    sync_folder(state)
}

/// Copies the files of a folder durably, so that only this user can read the copies.
pub(super) fn copy_private_files(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;

    for file in fs::read_dir(from)? {
        let file = file?;
        let content = fs::read(file.path())?;
        write_durable(to, &file.file_name().to_string_lossy(), &content, MODE_PRIVATE)?;
    }
    Ok(())
}
