//! The control API of a manager, and its counts of tasks.
//!
//! The interface of this crate is internal, and may change in any release.

pub mod control;
#[cfg(test)]
#[path = "../../state/src/corruption.rs"]
mod corruption;
pub mod monitor;
