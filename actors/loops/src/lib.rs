//! The control loops for services, volumes and the roles of nodes.

#[macro_use]
extern crate actors_runtime;

pub mod orchestrator;
pub mod roles;
#[cfg(test)]
mod tests;
pub mod volumes;
