//! Connects the pin and the mounts of a spec with the record of its project
//! (`docs/internals/design/project-facts.md`).
//!
//! The *pin* is the constraint that ties a service to its home. The *places* of a spec are the facts that say which of its
//! constraints is that pin, and which of its mounts stand for paths of the project. [`lift`] recovers them where they are
//! not stored, and [`compile`] lets a spec follow data that has moved.

mod compile;
mod lift;
mod moves;
mod paths;
mod restores;
mod returns;
#[cfg(test)]
mod tests;
pub(crate) mod volume_mount;

pub use self::{
    compile::{compile, follow_move, forbid_new_folders},
    lift::{lift, lift_mounts, places_or_lifted},
    moves::record_move,
    paths::{paths_on_node, seen_paths},
    restores::{follow_saved_path, record_restored_path, restoration},
    returns::{follow_returns, record_return},
};
