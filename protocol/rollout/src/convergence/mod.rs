//! Decides from snapshots of a service whether it has converged to its spec, or cannot.

mod evaluate;
mod progress;
mod task_exits;
#[cfg(test)]
mod tests;
mod update;
mod wait;

pub use self::{
    evaluate::{ServiceSnapshot, Slot, slots},
    progress::{ProgressTracker, Step},
    wait::{ServiceWait, Stage},
};
