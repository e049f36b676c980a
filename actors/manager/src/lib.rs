//! The trees that start the actors of a manager, its images and certificates, and the commands of projects.
//!
//! The interface of this crate is internal, and may change in any release.

#[macro_use]
extern crate actors_runtime;

pub mod http;
pub mod images;
pub mod leadership;
pub mod project_commands;
pub mod tree;

pub use actors_control::{control, monitor};
pub use actors_local_volumes::local_volumes;
pub use actors_stacks::stacks;
