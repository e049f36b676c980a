//! Which findings of cargo-semver-checks make `just api-check` fail.

use std::{fs, process::Command};

const FILTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/api-breaks.awk");

const GENERATED_FILE: &str = "target/debug/build/protocol-1/out/swarm.v1.rs";
const WRITTEN_FILE: &str = "protocol/src/spec.rs";

/// Whether the check fails for a report with one finding. The filter must then name the lint.
fn is_a_break(lint: &str, file: &str) -> bool {
    let report = tempfile::NamedTempFile::new().expect("a file");
    let finding = format!("--- failure {lint}: a title ---\n\nFailed in:\n  an item in {file}:1\n");
    fs::write(&report, finding).expect("it is writable");

    let filtered = Command::new("awk").args(["-f", FILTER]).arg(report.path()).output();
    let filtered = filtered.expect("awk starts");

    let has_failed = !filtered.status.success();
    assert_eq!(filtered.stdout.starts_with(lint.as_bytes()), has_failed, "{filtered:?}");
    has_failed
}

/// A new call in a gRPC service adds such items, and a user's implementation of that service would
/// no longer compile.
#[test]
fn new_required_item_of_a_generated_trait_is_a_break() {
    assert!(is_a_break("trait_method_added", GENERATED_FILE));
    assert!(is_a_break("trait_associated_type_added", GENERATED_FILE));
}

/// Protobuf messages and enums gain fields and values in compatible releases, and the generated
/// types have to follow.
#[test]
fn only_generated_structs_and_enums_may_grow() {
    for lint in ["constructible_struct_adds_field", "enum_variant_added"] {
        assert!(!is_a_break(lint, GENERATED_FILE), "{lint}");
        assert!(is_a_break(lint, WRITTEN_FILE), "{lint}");
    }
}
