//! Which node, ports and addresses a task gets.

#[macro_use]
extern crate actors_runtime;

pub mod allocator;
pub mod attempts;
pub mod bindings;
pub mod canary;
pub mod docker;
pub mod former_addresses;
pub mod group;
pub mod group_outage;
pub mod kept_container;
pub mod lasting;
pub mod lasting_address;
pub mod linked_sources;
pub mod lost;
pub mod node_remedies;
pub mod permit;
pub mod project_specs;
pub mod provenance;
pub mod pull;
mod recorded_service;
pub mod scheduler;
pub mod singleton;
pub mod spec;
pub mod stall;
pub mod succession;
