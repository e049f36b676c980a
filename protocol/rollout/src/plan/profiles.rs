//! Which services a command without names leaves alone, because their profiles are not active.

use std::collections::BTreeSet;

use protocol::{injected_bug, wire::Service};

/// Returns the `deployed` services that have one of the `inactive` full names, with the jobs of their hooks. A service that
/// only `run` has used is not among them: it has no container, and would keep `down` from removing the networks.
pub fn services_of_inactive_profiles(
    deployed: &[Service],
    inactive: &[String],
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if injected_bug!(InactiveProfileRemoved) {
        return names;
    }

    let specs = Vec::from_iter(deployed.iter().filter_map(|service| service.spec.as_ref()));
    for spec in &specs {
        if !spec.is_placeholder() && inactive.iter().any(|name| name == spec.name()) {
            names.insert(spec.name().to_owned());
        }
    }

    for job in &specs {
        if job.hook_owner().is_some_and(|owner| names.contains(owner)) {
            names.insert(job.name().to_owned());
        }
    }
    names
}
