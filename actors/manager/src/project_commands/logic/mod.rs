//! The decisions about the commands of projects: `preparation` and `submit` for calls, `writes`, `turns` and `progress` for the control loop.

pub mod outside_writers;
pub(super) mod parts;
pub mod preparation;
pub(super) mod progress;
pub(super) mod rights;
pub mod sent_sources;
mod snapshot;
pub mod submit;
pub(super) mod turns;
pub(super) mod writes;
