//! The programs ask which release a node runs, and never whether it has a single feature.

use crate::{assert_none, sources::sources};

/// The calls that ask about single features.
const FEATURE_CHECKS: [&str; 4] =
    ["can_attach_runs(", "features::contains(", "lacks_feature(", "manager_without("];

#[test]
fn no_code_asks_about_single_features() {
    let mut complaints = Vec::new();

    for source in sources().iter().filter(|source| !source.path.contains("test")) {
        let found = FEATURE_CHECKS.iter().filter(|call| source.shipped().contains(**call));
        complaints.extend(found.map(|call| format!("{}: {call}", source.path)));
    }

    assert_none("checks of single features: use `protocol::release`", &complaints);
}
