//! The decisions about connections and requests, as pure functions.

pub(crate) mod answers;
pub(crate) mod headers;
pub(crate) mod limits;
pub(crate) mod matching;
pub(crate) mod rewriting;
pub(crate) mod selection;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;
pub(crate) mod waiting;
