//! What every actor needs: supervision, time and randomness, and the trait for CSI plugins.

pub mod csi;
pub mod environment;
#[macro_use]
pub mod injected_bugs;
pub mod supervision;
