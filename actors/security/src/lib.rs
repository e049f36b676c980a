//! Certificates, access rules and the secrets of a new cluster.

pub mod access;
pub mod bootstrap;
pub mod ca;
