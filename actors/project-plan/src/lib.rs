//! Plans the commands of a Compose project (`docs/internals/design/project-commands.md`).
//!
//! [`deployment`] prepares `up`, `create`, `scale` and rollbacks. [`plan`] and [`execute`] do `stop`, `kill`, `start`,
//! `restart`, `rm` and `down`. Plans are pure functions, and the executor reaches the cluster only through a trait. The
//! leader runs them all. A client only reads their results, and holds a [`MannerLease`] for `up --timeout`.

mod deployed;
pub mod deployment;
mod edit;
mod execute;
pub mod mounts;
mod plan;
pub mod protection;
#[cfg(test)]
mod tests;

pub use self::{
    deployed::{DeployedProject, NamedObject, check_operations, refusal_beside_docker},
    edit::edited_spec,
    execute::{
        Cluster, Fault, Interruption, MannerLease, TaskAccess, TaskListing, describe_object,
        execute, finished_stages,
    },
    plan::{check_confirmed, deleted_volumes, needs_volumes, plan, steps},
};
