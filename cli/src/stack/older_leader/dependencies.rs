//! Keeps the order of jobs and updates under a leader before 0.6.0, which does not tell them from starts.

use std::collections::BTreeSet;

use compose::{Condition, Stack};
use protocol::wire::ContainerSpec;

/// Lets every plain dependency of a project wait for its health check, as release 0.5 does.
pub(crate) fn await_health_checks(stack: &mut Stack) {
    if stack.project_folder.is_none() {
        return;
    }

    let mut checked = BTreeSet::new();
    for spec in stack.services.iter().map(|service| &service.spec) {
        if spec.container().is_some_and(ContainerSpec::has_health_check) {
            checked.insert(spec.name().to_owned());
        }
    }

    for (name, condition) in stack.services.iter_mut().flat_map(|service| &mut service.depends_on) {
        if *condition == Condition::Started && checked.contains(name) {
            *condition = Condition::Healthy;
        }
    }
}
