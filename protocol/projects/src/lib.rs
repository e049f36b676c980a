//! Plans and executes `stop`, `kill`, `start`, `restart`, `rm` and `down` (`docs/internals/design/project-commands.md`).
//!
//! [`plan`] is a pure function, and [`execute`] reaches the cluster only through a trait. The leader runs both. Under an
//! older leader, the client does.
//!
//! The interface of this crate is internal, and may change in any release.

mod deployed;
mod edit;
mod execute;
mod plan;
pub mod protection;
#[cfg(test)]
mod tests;

pub use self::{
    deployed::{DeployedProject, NamedObject, check_operations},
    edit::edited_spec,
    execute::{
        Cluster, Fault, Interruption, MannerLease, TaskListing, describe_object, execute,
        finished_stages,
    },
    plan::{check_confirmed, deleted_volumes, needs_volumes, plan, steps},
};
