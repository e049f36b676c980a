//! Tests of the decisions about backups.
