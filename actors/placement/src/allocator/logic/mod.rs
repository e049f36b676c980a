//! The allocator's decisions: which resources are in use, and which ones each object gets.

mod blocked;
pub(super) mod decide;
pub(super) mod decision;
pub(super) mod error;
mod lasting;
mod load;
pub(super) mod network;
pub(super) mod networks;
mod node;
pub(super) mod numbers;
mod pools;
mod ports;
mod resources;
mod scan;
mod service;
pub(super) mod state;
mod subnets;
pub(super) mod task;
