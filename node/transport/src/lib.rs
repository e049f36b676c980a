//! The identity of a node, its sockets and its connections to other nodes.

pub mod identity;
pub mod incoming;
pub mod join;
pub mod listen_addresses;
pub mod managers;
pub mod remote;
pub mod socket;
mod staggered;
