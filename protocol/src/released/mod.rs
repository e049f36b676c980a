//! The encodings in which earlier releases keep the facts of a Compose project.
//!
//! Older managers, nodes and clients still read and write them, so they stay. Only this folder knows them: all other code
//! calls its methods. A new fact gets a typed field instead (`docs/internals/design/settings.md`).

pub mod compose_container;
pub(crate) mod labels;
mod listing;
pub(crate) mod obstacles;
mod path_volumes;
mod pins;
mod project_paths;
mod stopped;
