//! Converts what the previous release has stored, once all managers are upgraded.

pub mod migrations;
