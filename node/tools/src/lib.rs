//! The command line of `swarmd`, with the temporary cluster, the load test and the check of a machine.

pub mod arguments;
pub mod bench;
pub mod check;
pub mod dev;
pub mod variables;
