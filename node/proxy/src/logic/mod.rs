//! The decisions about connections and requests, as pure functions.

pub(crate) mod answers;
pub(crate) mod caching;
pub(crate) mod compression;
mod entity_tags;
pub(crate) mod hashes;
pub(crate) mod headers;
pub(crate) mod limits;
pub(crate) mod matching;
pub(crate) mod origin;
pub(crate) mod proxy_protocol;
pub(crate) mod restrictions;
pub(crate) mod rewriting;
pub(crate) mod selection;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;
pub(crate) mod visitors;
pub(crate) mod waiting;
