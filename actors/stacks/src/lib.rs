//! The revisions of stacks, and their rollouts.
//!
//! The interface of this crate is internal, and may change in any release.

#[macro_use]
extern crate actors_runtime;

pub mod stacks;

use actors_control::{control, monitor};
