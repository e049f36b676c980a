//! The input and output of containers: their logs, further commands, and the streams of runs.

pub(crate) mod attach_connection;
pub(crate) mod exact_output;
pub(crate) mod exec;
pub(crate) mod log_rotation;
pub(crate) mod logs;
