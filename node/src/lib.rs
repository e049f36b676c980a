//! The parts of `swarmd`, from the crates beside this folder. The module `daemon` composes them.

pub use node_api::{metrics, service};
pub use node_csi as csi;
pub use node_daemon::{
    cipher, configuration, daemon, disk, lifecycle, recovery, state_directory, task_database,
};
pub use node_executor as executor;
pub use node_ingress as ingress;
pub use node_os::{clock, crypto, thread};
pub use node_restic as restic;
pub use node_shim as shim;
pub use node_tools::{arguments, bench, check, dev, variables};
pub use node_transport::{identity, incoming, join, listen_addresses, managers, remote, socket};
