//! Warnings about specs that a manager accepts, but that will not do what their user expects.

mod exposure;
mod faults;
mod file_targets;
mod lost_settings;
#[cfg(test)]
mod tests;
mod workloads;

use protocol::{settings::SERVICE, wire::ServiceSpec};

pub use self::{file_targets::taken_targets, lost_settings::lost_setting};
use crate::{Client, writers::overlap_warning};

/// Returns the warnings that a spec has and the one before it had not.
pub fn new_warnings(before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let known = warnings(before);
    warnings(after).into_iter().filter(|warning| !known.contains(warning)).collect()
}

/// Returns the warnings that follow from a spec alone, without a look at the cluster.
pub fn warnings(spec: &ServiceSpec) -> Vec<String> {
    let Some(container) = spec.container() else { return Vec::new() };

    let mut warnings = faults::warnings(container);
    warnings.extend(file_targets::shared_target(spec));
    warnings.extend(overlap_warning(spec));
    warnings.extend(workloads::warnings(spec));
    warnings.extend(exposure::warnings(spec));
    warnings
}

/// Returns all warnings for the services of a stack. The specs are compared with an empty one, so that every
/// deployment repeats the warning about a setting that Docker would drop.
pub async fn of_stack(client: &mut Client, specs: &[&ServiceSpec]) -> Vec<String> {
    let mut found = Vec::new();
    for spec in specs {
        found.extend(warnings(spec).iter().map(|text| format!("service {}: {text}", spec.name())));
    }
    found.extend(taken_targets(client, specs).await);
    found.extend(client.lost_setting(SERVICE, &ServiceSpec::default(), specs).await);
    found
}
