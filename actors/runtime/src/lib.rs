//! What every actor needs: supervision, time and randomness, and the trait for CSI plugins.
//!
//! The interface of this crate is internal, and may change in any release.

pub mod csi;
pub mod environment;
#[macro_use]
pub mod injected_bugs;
pub mod supervision;
