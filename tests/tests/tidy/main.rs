//! Rules that clippy cannot express, for source files, documents and dependencies.

mod crates;
mod decoders;
mod doc_tests;
mod feature_checks;
mod ignored_tests;
mod imports;
mod operating;
mod output;
mod problems;
mod reasons;
mod references;
mod released;
mod sources;
mod subsystems;
mod tasks;
mod type_names;

use std::path::{Path, PathBuf};

/// The root of the workspace.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is inside the workspace").into()
}

/// Fails with all complaints at once.
#[track_caller]
fn assert_none(rule: &str, complaints: &[String]) {
    assert!(complaints.is_empty(), "{rule}:\n  {}", complaints.join("\n  "));
}
