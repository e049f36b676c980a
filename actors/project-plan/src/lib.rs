//! Plans the commands of a Compose project (`docs/internals/design/project-commands.md`).
//!
//! [`deployment`] prepares `up`, `create`, `scale` and rollbacks. [`plan`] and [`execute`] do `stop`, `kill`, `start`,
//! `restart`, `rm` and `down`. Plans are pure functions, and the executor reaches the cluster only through a trait. The
//! leader runs them all. [`revision`] plans the rollout of the prepared specs, also for a plain stack, and [`data`] judges
//! what it does to data.

pub mod container_places;
pub mod data;
mod deployed;
pub mod deployment;
mod edit;
mod execute;
pub mod facts;
pub mod found_data;
pub mod mounts;
pub mod moved_paths;
mod plan;
pub mod protection;
pub mod revision;
#[cfg(test)]
mod tests;

pub use self::{
    deployed::{DeployedProject, FormerFolder, NamedObject},
    edit::edited_spec,
    execute::{Cluster, Fault, execute, finished_stages},
    plan::{check_confirmed, needs_volumes, plan},
};
