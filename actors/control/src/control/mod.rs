//! The control API: validates requests, applies them to the store and builds responses.
//!
//! All functions here read a view or run inside a transaction. The gRPC service in `node` decodes requests,
//! waits for the store and maps errors to gRPC codes; it makes no decisions.

pub mod image;
pub mod list;
pub mod logic;
#[cfg(test)]
mod tests;
pub mod validate;

pub use actors_state::api::Error;
