//! The trees that start the actors of a manager, its images and certificates, the commands of projects, and the list of
//! problems with its notifications.

#[macro_use]
extern crate actors_runtime;

pub mod http;
pub mod images;
pub mod leadership;
pub mod notifications;
pub mod problem_list;
pub mod project_commands;
pub mod tree;

pub use actors_backups::backups;
pub use actors_control::{control, monitor};
pub use actors_local_volumes::local_volumes;
pub use actors_stacks::stacks;
