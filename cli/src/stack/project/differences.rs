//! Says where a deployment has had another outcome than it would have under Compose.

use std::collections::BTreeSet;

use compose::{Condition, Stack, StackService};
use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    wire::{Task, TaskState},
};
use swarm_client::object::task::{is_running, is_wanted, service_name, state};

/// Warns of each `service_healthy` dependency that runs without a health check, which Compose refuses.
pub(crate) fn unchecked_dependencies(stack: &Stack, tasks: &[Task]) -> Vec<Finding> {
    let mut findings = Vec::new();

    for name in awaited_with(stack, Condition::Healthy) {
        let mut own = tasks.iter().filter(|task| service_name(task) == name);
        let Some(task) = own.find(|task| is_wanted(task) && is_running(task)) else { continue };
        if task.has_health_check() {
            continue;
        }

        let statement = "has no health check, so `service_healthy` only waits until it stays up";
        let finding = FindingCode::HealthUnchecked.of_service(name, statement);
        findings.push(finding.with_remedy("add a `healthcheck`, or use `service_started`"));
    }
    findings
}

/// Names the services that have done their work and ended. Compose would have shown their output. `tasks` are sorted with
/// the newest first.
pub(crate) fn hidden_outputs(stack: &Stack, tasks: &[Task]) -> Vec<Finding> {
    let preliminary = awaited_with(stack, Condition::Completed);
    let has_result = |service: &&StackService| {
        let name = service.spec.name();
        let newest = tasks.iter().find(|task| service_name(task) == name);
        let has_completed = newest.is_some_and(|task| state(task) == TaskState::Complete);

        has_completed && !service.spec.has_schedule() && !preliminary.contains(name)
    };

    let mut findings = Vec::new();
    for service in stack.services.iter().filter(has_result) {
        let finding = FindingCode::UnlikeCompose
            .of_service(service.spec.name(), "has ended, and `up` shows no output");
        findings.push(finding.with_remedy(format!("see {}", remedy::logs(&service.key))));
    }
    findings
}

/// Returns the services for which another one waits with this condition.
fn awaited_with(stack: &Stack, wanted: Condition) -> BTreeSet<&str> {
    let dependencies = stack.services.iter().flat_map(|service| &service.depends_on);

    dependencies.filter(|(_, condition)| **condition == wanted).map(|(name, _)| &**name).collect()
}
