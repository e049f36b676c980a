//! Files, clocks, threads and processes of the operating system.

pub mod atomic_file;
pub mod audit;
pub mod background;
pub mod blocking;
pub mod clock;
pub mod companion;
pub mod crypto;
pub mod disk_space;
pub mod error_chain;
pub mod free_space;
pub mod interfaces;
pub mod io_delegate;
pub mod listening_sockets;
pub mod memory;
pub mod mount_table;
pub mod thread;
pub mod trusted_path;
