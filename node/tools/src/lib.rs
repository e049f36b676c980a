//! The command line of `swarmd`, with the temporary cluster and the load test.

pub mod arguments;
pub mod bench;
pub mod dev;
