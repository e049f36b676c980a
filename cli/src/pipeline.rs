//! What differs when a command runs in a CI job.

use std::env;

use swarm_client::diff::FieldDiff;

/// Whether this is a CI job. GitHub Actions, GitLab and most others set the variable.
pub(crate) fn is_ci() -> bool {
    env::var_os("CI").is_some_and(|value| !value.is_empty())
}

/// Returns a change as a dry run prints it. CI logs are widely readable, and variables often hold passwords.
pub(crate) fn printable(change: &FieldDiff) -> String {
    if is_ci() { change.clone().redacted().to_string() } else { change.to_string() }
}
