//! The gRPC services and the metrics of a node.

pub mod metrics;
pub mod service;
