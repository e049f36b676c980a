//! Errors of refused writes. Clients compare the texts.

/// Why the store refuses a write. A refused write changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An object of the kind has the ID.
    #[error("object already exists")]
    Exists,
    /// No object of the kind has the ID.
    #[error("object does not exist")]
    NotExist,
    /// Another object of the kind has the name.
    #[error("name conflicts with an existing object")]
    NameConflict,
    /// The version is not the stored one.
    #[error("update out of sequence")]
    OutOfSequence,
    /// No extension registers this kind of resource.
    #[error("object kind is unregistered")]
    KindUnregistered,
    /// Extensions cannot be updated.
    #[error("extensions are immutable")]
    Immutable,
    /// Resources of the extension's kind exist.
    #[error("cannot delete extension because objects of this type exist in the data store")]
    KindInUse,
}

/// The speculative state does not allow a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the state of the cluster does not allow the change")]
pub struct NotAllowed;
