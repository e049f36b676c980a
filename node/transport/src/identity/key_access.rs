//! Access to the files of an identity that may be locked.

#![expect(clippy::disallowed_types, reason = "its callers block on files while they hold it")]

use std::{
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use prost_types::Timestamp;
use protocol::unlock_key::UnlockKey;

use super::{Error, Identity, KeyFile, KeyFileError, files::Files, load, read, read_key_file};

/// Holds the unlock key of this process, and lets one thread at a time use the key file. Clones share it.
#[derive(Clone, Default)]
pub struct KeyFileAccess(Arc<Mutex<AccessState>>);

#[derive(Default)]
struct AccessState {
    /// After a write has failed, the file may have the key from before or that of the write.
    keys: Vec<UnlockKey>,
    /// Whether the file may have content that is not durable.
    has_failed: bool,
}

impl KeyFileAccess {
    /// Runs `work` with the files in a folder. It blocks.
    pub(super) fn with_files<T>(&self, folder: &Path, work: impl FnOnce(Files) -> T) -> T {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        work(Files::with_keys(folder, state.keys.clone()))
    }

    /// Reads the identity in a folder; `None` if it has none yet.
    pub fn identity(&self, folder: &Path, now: &Timestamp) -> Result<Option<Identity>, Error> {
        self.with_files(folder, |files| {
            read(&files.key_path())?.map(|_| load(files, now)).transpose()
        })
    }

    /// Whether the key file in a folder needs an unlock key that this process lacks.
    pub fn is_locked(&self, folder: &Path) -> bool {
        let outcome = self.with_files(folder, |files| read_key_file(&files));
        matches!(outcome, Err(Error::Key { source: KeyFileError::Locked, .. }))
    }

    /// Uses these keys from now on. Returns whether the key file is unlocked with them.
    pub fn unlock(&self, folder: &Path, keys: Vec<UnlockKey>) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).keys = keys;
        !self.is_locked(folder)
    }

    /// Changes the key file, and returns it once it is durable. It blocks.
    pub fn edit(&self, folder: &Path, change: impl FnOnce(&mut KeyFile)) -> Result<KeyFile, Error> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let files = Files::with_keys(folder, state.keys.clone());
        let mut file = read_key_file(&files)?;
        let content = |file: &KeyFile| {
            (file.data_keys(), file.unlock_key.clone(), file.lock_version, file.other.clone())
        };
        let before = content(&file);
        change(&mut file);
        if state.has_failed || content(&file) != before {
            let keys = before.1.into_iter().chain(file.unlock_key.clone()).collect();
            *state = AccessState { keys, has_failed: true };
            let written = files.write_key(file.encode().as_bytes());
            written.map_err(|source| Error::File { path: files.key_path(), source })?;
            state.has_failed = false;
        }
        Ok(file)
    }
}
