//! The parts of `swarmd`, from the crates beside this folder. The module `daemon` composes them.

pub use node_api::{metrics, service};
pub use node_daemon::{cipher, configuration, daemon, disk, lifecycle, recovery, state_directory};
pub use node_executor::{csi, executor, ingress, shim, task_database};
pub use node_os::{clock, thread};
pub use node_tools::{arguments, bench, check, dev, variables};
pub use node_transport::{identity, incoming, join, listen_addresses, managers, remote, socket};
