//! What processes and containers both get from their task: files, variables and times.

pub mod payload_files;
pub mod payloads;
pub mod values;
