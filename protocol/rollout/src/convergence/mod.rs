//! Decides from snapshots of a service whether it has converged to its spec, or cannot.

mod evaluate;
mod first_start;
mod progress;
mod snapshot;
mod task_exits;
#[cfg(test)]
mod tests;
mod update;
mod wait;

pub use self::{
    evaluate::{Slot, slots},
    first_start::{FirstStart, StartProgress},
    progress::{ProgressTracker, Step},
    snapshot::ServiceSnapshot,
    wait::{ServiceWait, Stage},
};
