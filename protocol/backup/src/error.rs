//! The errors of reading a backup.

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is another kind of file.
    #[error("it is not a backup, or one of a later version")]
    NoBackup,
    /// The key cannot be decrypted.
    #[error("the passphrase is wrong, or the beginning of the file is damaged")]
    Passphrase,
    /// A byte has changed, or the end is missing.
    #[error("it is damaged or cut off ({0}): use another copy")]
    Damaged(String),
}

pub(crate) fn damaged(reason: impl ToString) -> Error {
    Error::Damaged(reason.to_string())
}
