//! The index and the term that identify an entry of the log.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LogId {
    pub(super) index: u64,
    pub(super) term: u64,
}
