//! A client of one manager: it connects, finds objects by name, waits for services, and reads events and logs.
//! It prints nothing and knows no flags. `swarmctl` is built on it.

pub mod attention;
mod canaries;
mod changes;
pub mod connect;
pub mod context;
pub mod convergence;
mod crypto;
pub mod diff;
pub mod drain;
pub mod error;
pub mod events;
pub mod human;
pub mod image;
pub mod json;
pub mod listing;
pub mod logs;
pub mod pace;
pub mod payload;
pub mod plans;
mod remote;
pub mod resolve;
pub mod retry;
pub mod routes;
pub mod spec_warnings;
pub mod task_name;
pub mod time;
mod volumes;
pub mod writers;

pub use rollout::{health, object};

pub use self::{
    connect::{Client, ssh},
    error::Error,
};
