//! The revisions of stacks, and their rollouts.

#[macro_use]
extern crate actors_runtime;

pub mod stacks;

use actors_control::{control, monitor};
