//! Which node, ports and addresses a task gets.

#[macro_use]
extern crate actors_runtime;

pub mod allocator;
pub mod pull;
pub mod scheduler;
pub mod spec;
