//! What processes and containers both get from their task: files, variables and times.
//!
//! The interface of this crate is internal, and may change in any release.

pub mod payload_files;
pub mod payloads;
pub mod values;
