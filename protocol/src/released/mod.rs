//! The encodings in which the store keeps the facts of a Compose project.
//!
//! Stored objects have them, and the daemons of the previous release read and write them. Only this folder knows them: all other code
//! calls its methods. A new fact gets a typed field instead (`docs/internals/design/settings.md`).

mod path_volumes;
mod pins;
mod project_paths;
