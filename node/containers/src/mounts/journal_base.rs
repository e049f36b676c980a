//! Remembers the content to which the saved journals of a node's file belong, so that they return with a copy of that file.
//!
//! A copy has another inode or modification time, by which journals are otherwise matched. The record is kept for the path of the
//! file, and only until a container runs on that path again.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use protocol::injected_bug;
use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};

/// The size of the largest file whose checksum is taken. Reading a larger one would delay each stop.
const FILE_BYTES_MAX: u64 = 1 << 30;

const BUFFER_BYTES: usize = 256 << 10;

/// The bytes of a file, in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileContent {
    pub(crate) bytes: u64,
    pub(crate) checksum: Vec<u8>,
}

impl FileContent {
    /// Reads a file. Returns `None` if it is too large. Blocks.
    pub(super) fn of(path: &Path) -> io::Result<Option<Self>> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        if bytes > FILE_BYTES_MAX {
            return Ok(None);
        }

        let mut unread = file.take(bytes);
        let mut checksum = Context::new(&SHA256);
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match unread.read(&mut buffer)? {
                0 => {
                    return Ok(Some(Self { bytes, checksum: checksum.finish().as_ref().to_vec() }));
                }
                count => checksum.update(&buffer[..count]),
            }
        }
    }

    /// Whether a file can be read, and has this content. Blocks.
    pub(super) fn is_in(&self, path: &Path) -> bool {
        let has_length = fs::metadata(path).is_ok_and(|found| found.len() == self.bytes);
        has_length && Self::of(path).is_ok_and(|found| found.as_ref() == Some(self))
    }
}

/// The file to which some saved journals belong.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JournalBase {
    pub(crate) content: Option<FileContent>,
    /// When the journals were saved.
    pub(crate) saved_at: SystemTime,
    /// The modification time of the file when its container ended.
    pub(crate) modified_at_exit: SystemTime,
    /// The folder with the journals, which is named after the last file that was found with this content.
    pub(crate) folder: PathBuf,
    /// The modification time of that file.
    pub(crate) modified: SystemTime,
}

/// The file that a path has now.
pub(crate) struct PresentFile<'f> {
    /// The folder for its journals, which is named after its inode.
    pub(crate) folder: &'f Path,
    pub(crate) has_folder: bool,
    pub(crate) modified: SystemTime,
}

/// What becomes of the journals that were saved for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JournalFate {
    /// The present file has them already.
    Kept,
    /// The present file has come with its own journals or with none, as from a restore.
    Superseded,
    /// The present file is a copy, and gets them.
    Inherited,
    /// They would damage the present file, and are kept aside.
    Outdated,
}

impl JournalBase {
    /// Decides whether a file gets the recorded journals. `has_content` reads the file, and so is called only if that decides.
    pub(crate) fn fate(
        &self,
        file: &PresentFile<'_>,
        has_content: impl FnOnce(&FileContent) -> bool,
    ) -> JournalFate {
        if self.describes(file) {
            JournalFate::Kept
        } else if file.has_folder && file.folder != self.folder {
            JournalFate::Superseded
        } else if self.content.as_ref().is_some_and(has_content)
            && !injected_bug!(JournalOfCopyDropped)
        {
            JournalFate::Inherited
        } else {
            JournalFate::Outdated
        }
    }

    /// Whether the record is about this very file, unchanged.
    pub(super) fn describes(&self, file: &PresentFile<'_>) -> bool {
        file.folder == self.folder && file.modified == self.modified
    }
}

/// Where the [`JournalBase`] for one path is stored.
#[derive(Clone, Debug)]
pub(super) struct BaseRecord {
    store: PathBuf,
    name: String,
}

impl BaseRecord {
    pub(super) fn for_file(file: &Path, store: &Path) -> Self {
        let checksum = digest(&SHA256, file.as_os_str().as_bytes());
        let digits = String::from_iter(checksum.as_ref().iter().map(|byte| format!("{byte:02x}")));

        Self { store: store.to_owned(), name: format!("{digits}.json") }
    }

    /// Reads the record. A damaged one counts as none.
    pub(super) fn load(&self) -> Option<JournalBase> {
        serde_json::from_slice(&fs::read(self.store.join(&self.name)).ok()?).ok()
    }

    pub(super) fn save(&self, base: &JournalBase) -> io::Result<()> {
        write_durable(&self.store, &self.name, &serde_json::to_vec(base)?, MODE_PRIVATE)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        match fs::remove_file(self.store.join(&self.name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journals_go_only_to_a_file_with_their_content_and_without_its_own() {
        let modified = SystemTime::UNIX_EPOCH;
        let base = JournalBase {
            content: Some(FileContent { bytes: 1, checksum: vec![1] }),
            saved_at: modified,
            modified_at_exit: modified,
            folder: "first".into(),
            modified,
        };

        for (folder, has_folder, has_content, fate) in [
            ("first", true, true, JournalFate::Kept),
            ("second", true, true, JournalFate::Superseded),
            ("second", false, true, JournalFate::Inherited),
            ("second", false, false, JournalFate::Outdated),
        ] {
            let file = PresentFile { folder: Path::new(folder), has_folder, modified };

            assert_eq!(base.fate(&file, |_| has_content), fate);
        }
    }
}
