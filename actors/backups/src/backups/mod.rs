//! The backups that a cluster makes by itself. See `docs/internals/design/backups.md`.

pub mod traits;
