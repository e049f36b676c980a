//! What every actor needs: supervision, time and randomness, and the trait for CSI plugins.

pub mod csi;
pub mod environment;
pub mod supervision;

pub use protocol::{injected_bug, injected_bugs};
