//! Writes the blobs of images from a backup into a state directory. Those of an interrupted restore are kept.

use std::{fs, path::Path};

use anyhow::{Result, anyhow};
use node_images::{BlobStore, BlobWriter};
use node_restic::{Repository, SavedState};
use protocol::swarm::BlobPart;
use tonic::Status;

use super::input::BackupInput;

/// The folder among the blobs into which restic restores. The folder of blobs may be a disk of its own.
const INCOMING: &str = "incoming";

/// Takes the blobs from a backup file, in a second pass over it.
pub(super) fn restore_from_file(input: &BackupInput, count: u64, folder: &Path) -> Result<()> {
    let no_quota = u64::MAX;
    let store = BlobStore::open(folder.to_owned(), no_quota);
    // Partial blobs, for which `size` is `None`, are deleted, because each blob is written from its beginning.
    store.retain(|digest, _| store.size(digest).is_some());

    let mut restorer = BlobRestorer { store, writer: None };
    input.read_blobs(count, |part| {
        restorer.write(part).map_err(|status| anyhow!("{}", status.message()))
    })
}

/// Takes the blobs from the snapshot of a state, where they are files as on a manager. restic verifies their content.
pub(super) async fn restore_from_snapshot(
    repository: &Repository,
    state: &SavedState,
    folder: &Path,
) -> Result<()> {
    let incoming = folder.join(INCOMING);
    fs::remove_dir_all(&incoming).ok();

    let restore = async {
        for entry in fs::read_dir(repository.restore_blobs(state, &incoming).await?)? {
            let entry = entry?;
            fs::File::open(entry.path())?.sync_all()?;
            fs::rename(entry.path(), folder.join(entry.file_name()))?;
        }
        anyhow::Ok(node_os::atomic_file::sync_folder(folder)?)
    };
    let restored = restore.await;

    fs::remove_dir_all(&incoming).ok();
    restored
}

/// Writes the blobs of a backup, whose parts arrive in order.
struct BlobRestorer {
    store: BlobStore,
    /// The writer of the current blob, or `None` if the store has that blob already.
    writer: Option<BlobWriter>,
}

impl BlobRestorer {
    /// Writes a part, unless its blob is complete from an earlier attempt.
    fn write(&mut self, part: &BlobPart) -> Result<(), Status> {
        let begins_blob = part.offset == 0;
        if begins_blob {
            let is_present = self.store.size(&part.digest).is_some();
            self.writer = if is_present { None } else { Some(self.store.writer(&part.digest)?) };
        }

        match &mut self.writer {
            Some(writer) => writer.write(part),
            None => Ok(()),
        }
    }
}
