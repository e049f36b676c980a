//! Certificates, access rules and the secrets of a new cluster.
//!
//! The interface of this crate is internal, and may change in any release.

pub mod access;
pub mod bootstrap;
pub mod ca;
