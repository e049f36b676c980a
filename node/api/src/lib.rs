//! The gRPC services and the metrics of a node.
//!
//! The interface of this crate is internal, and may change in any release.

pub mod metrics;
pub mod service;
