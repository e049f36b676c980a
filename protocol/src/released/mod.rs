//! The forms that release 0.6 has given to pins, and to the volumes that stand for paths.
//!
//! Stored specs have them, so they never change. Only `lift` and `compile` interpret them
//! (`docs/internals/design/project-facts.md`).

mod path_volumes;
mod pins;
