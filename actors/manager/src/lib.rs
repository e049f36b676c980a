//! The control API of a manager, and the trees that start its actors.
//!
//! The interface of this crate is internal, and may change in any release.

#[macro_use]
extern crate actors_runtime;

pub mod control;
#[cfg(test)]
#[path = "../../state/src/corruption.rs"]
mod corruption;
pub mod http;
pub mod images;
pub mod leadership;
pub mod local_volumes;
pub mod monitor;
pub mod project_commands;
pub mod stacks;
pub mod tree;
