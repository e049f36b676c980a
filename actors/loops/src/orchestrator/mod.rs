//! Decides which tasks exist: one for each slot or node of a service. Tasks that end are replaced, and deleted
//! when they are no longer part of the task history.

pub mod attempts;
pub mod autoscaler;
pub mod constraint_enforcer;
pub mod drain;
pub mod global;
pub mod instance;
pub mod job;
pub mod meter;
mod only_try;
pub mod reaper;
pub mod rebalancer;
pub mod replacement;
pub mod replicated;
pub mod restart;
mod restart_backoff;
mod restart_policy;
pub mod runs;
pub mod task;
mod template;
#[cfg(test)]
pub(crate) mod testing;
mod time;
pub mod updater;
