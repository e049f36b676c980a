//! The control API of a manager, and its counts of tasks.

pub mod control;
#[cfg(test)]
#[path = "../../state/src/corruption.rs"]
mod corruption;
pub mod monitor;
