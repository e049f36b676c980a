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
use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};

/// The size of the largest file whose checksum is taken. Reading a larger one would delay each stop.
const FILE_BYTES_MAX: u64 = 1 << 30;

const BUFFER_BYTES: usize = 256 << 10;

/// The bytes of a file, in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileContent {
    bytes: u64,
    checksum: Vec<u8>,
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

    /// Whether a file has this content. Blocks.
    pub(super) fn is_in(&self, path: &Path) -> io::Result<bool> {
        Ok(fs::metadata(path)?.len() == self.bytes && Self::of(path)?.as_ref() == Some(self))
    }
}

/// The file to which some saved journals belong.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct JournalBase {
    pub(super) content: Option<FileContent>,
    /// When the journals were saved.
    pub(super) saved_at: SystemTime,
    /// The modification time of the file when its container ended.
    pub(super) modified_at_exit: SystemTime,
    /// The folder with the journals, which is named after the last file that was found with this content.
    pub(super) folder: PathBuf,
    /// The modification time of that file.
    pub(super) modified: SystemTime,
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
