//! The moves, exports, imports, backups and restores of local volumes.

#[macro_use]
extern crate actors_runtime;

pub mod local_volumes;

use actors_control::control;
use actors_stacks::stacks;
