//! The parts of `swarmd`, among them the adapters of all ports in `actors`. The module `daemon`
//! composes them.

pub mod arguments;
mod atomic_file;
mod background;
pub mod bench;
pub mod cipher;
pub mod clock;
pub mod configuration;
pub mod csi;
pub mod daemon;
pub mod dev;
pub mod disk;
mod error_chain;
pub mod executor;
mod free_space;
pub mod identity;
pub mod incoming;
pub mod ingress;
mod io_delegate;
pub mod join;
pub mod listen_addresses;
pub mod managers;
pub mod metrics;
mod mount_table;
pub mod remote;
pub mod service;
pub mod shim;
pub mod socket;
pub mod state_directory;
pub mod task_database;
pub mod thread;
mod trusted_path;
