//! Secrets and configs, and their versions.

mod calls;
pub mod versions;

pub use rollout::payload::PayloadKind;
