//! Secrets and configs, and their versions.

mod calls;
pub mod versions;

pub use self::calls::PayloadKind;
