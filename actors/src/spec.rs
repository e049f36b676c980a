//! Specs of services: how large they may be, whether a task still has the current one, and which
//! earlier ones a service keeps.

use std::sync::Arc;

use prost::Message;
use prost_types::Timestamp;
use protocol::{
    constraint::Constraint,
    objects::{EarlierSpec, List, Node, Service, Task, TaskState},
    wire::{ServiceSpec, TaskSpec, task_spec::Runtime},
};

use crate::store::TRANSACTION_BYTES_MAX;

/// The maximum encoded size of a spec. Its endpoint and its log driver count twice, because
/// services and tasks store them twice.
///
/// An update writes the old and the new spec in one transaction, and a restart the old and the new
/// task. A larger spec could never be replaced, so it is rejected. The space that remains in the
/// transaction is for the other fields of two tasks. They include the cluster's log driver if the
/// spec has none (`TASK_DEFAULTS_BYTES_MAX`).
pub(crate) const SPEC_BYTES_MAX: usize = TRANSACTION_BYTES_MAX / 2 - 64 * 1024;

/// The maximum encoded size of all earlier specs of a service. Every write of the service has them.
const HISTORY_BYTES_MAX: usize = 128 * 1024;

/// The maximum encoded size of the version, the time and the tags of an earlier spec.
const ENTRY_BYTES_MAX: usize = 64;

/// The encoded size of a spec, as [`SPEC_BYTES_MAX`] limits it.
pub(crate) fn spec_bytes(spec: &ServiceSpec) -> usize {
    let endpoint = spec.endpoint.as_ref().map_or(0, Message::encoded_len);
    let log_driver = spec.task.as_ref().and_then(|task| task.log_driver.as_ref());
    spec.encoded_len() + endpoint + log_driver.map_or(0, Message::encoded_len)
}

/// The space for further specs in a transaction that writes a service with its current and its
/// previous spec. Large ones leave none.
pub(crate) fn free_bytes(service: &Service) -> usize {
    let previous = service.previous_spec.as_ref().map_or(0, |spec| spec_bytes(spec));
    (2 * SPEC_BYTES_MAX).saturating_sub(spec_bytes(&service.spec) + previous)
}

/// Whether a task is outdated and must be replaced. The rules are in
/// `docs/compatibility/orchestration.md`, section Updates.
pub(crate) fn is_dirty(task: &Task, service: &Service, node: Option<&Arc<Node>>) -> bool {
    if task.spec_version.is_some() && task.spec_version == service.spec_version {
        return false;
    }
    let nothing = TaskSpec::default();
    let asked = service.task_spec().unwrap_or(&nothing);
    let endpoint = task.endpoint.as_ref().map(|endpoint| &endpoint.spec);
    if endpoint.is_some_and(|endpoint| *endpoint != service.spec.endpoint) {
        return true;
    }
    if *task.spec == *asked {
        return false;
    }
    // Registry credentials do not matter once the image is pulled.
    let has_image = task.desired_state <= TaskState::RUNNING
        && (TaskState::READY..=TaskState::RUNNING).contains(&task.status.state);
    let (kept, asked) = (comparable(&task.spec, has_image), comparable(asked, has_image));
    let placement = asked.placement.clone();
    let differs_in_placement_only = TaskSpec { placement, ..kept } == asked;
    !differs_in_placement_only
        || (task.spec.placement != asked.placement
            && !node.is_some_and(|node| satisfies_constraints(&asked, node)))
}

fn comparable(spec: &TaskSpec, has_image: bool) -> TaskSpec {
    let mut spec = spec.clone();
    if let Some(Runtime::Container(container)) = &mut spec.runtime
        && has_image
    {
        container.pull_options = None;
    }
    spec
}

/// Whether a node satisfies the constraints of a task spec. The control API refuses invalid
/// constraints. Those that were stored in another way are ignored, as by the scheduler.
pub(crate) fn satisfies_constraints(spec: &TaskSpec, node: &Node) -> bool {
    let Some(placement) = &spec.placement else { return true };
    let constraints = Constraint::parse_all(&placement.constraints).unwrap_or_default();
    constraints.iter().all(|constraint| constraint.matches(node))
}

/// The history after an automatic rollback. Its length stays, because the replaced spec takes the
/// place of the restored one.
pub(crate) fn history(old: &Service, new: &Service, now: Timestamp) -> List<EarlierSpec> {
    history_up_to(old.history.len(), old, new, now)
}

/// The history of a service whose spec changes: the replaced spec, then the earlier ones, at most
/// `specs_max`. Each version is in it once, and the version that a rollback restores is not earlier
/// any more.
pub(crate) fn history_up_to(
    specs_max: usize,
    old: &Service,
    new: &Service,
    now: Timestamp,
) -> List<EarlierSpec> {
    let version = old.spec_version.unwrap_or_default();
    // Tools that send the same spec again and again would soon fill the history with it.
    let replaced = (old.spec != new.spec).then(|| EarlierSpec {
        spec: old.spec.clone(),
        version,
        replaced_at: Some(now),
    });
    let is_current = |earlier: &EarlierSpec| Some(earlier.version) == new.spec_version;
    let earlier = old.history.iter().filter(|one| one.version != version && !is_current(one));
    let stable = new.stable.as_ref().and_then(|stable| stable.spec.as_ref());
    let free = free_bytes(new).saturating_sub(stable.map_or(0, Message::encoded_len));
    let mut free = free.min(HISTORY_BYTES_MAX);
    let fits = |one: &EarlierSpec| {
        let left = free.checked_sub(one.spec.encoded_len() + ENTRY_BYTES_MAX);
        free = left.unwrap_or_default();
        left.is_some()
    };
    replaced.into_iter().chain(earlier.cloned()).take(specs_max).take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        ContainerSpec, Endpoint, EndpointSpec, Placement, PortConfig, container_spec::PullOptions,
        restart_policy::RestartCondition,
    };

    use super::*;
    use crate::orchestrator::testing::{nodes, service, spec, state, tasks};

    /// Checks a task on node `n1` whose spec is older than that of its service and differs by
    /// `change`.
    #[track_caller]
    fn check(observed: &str, change: impl FnOnce(&mut TaskSpec), expected: bool) {
        let mut asked = spec(RestartCondition::Any, 0);
        asked.runtime = Some(Runtime::Container(ContainerSpec::default()));
        let mut task = tasks("1:new@n1", &asked).remove(0);
        task.spec_version = Some(1);
        task.status.state = state(observed);
        change(&mut asked);
        let nodes: Vec<_> = nodes().into_iter().map(Arc::new).collect();
        assert_eq!(is_dirty(&task, &service(1, &asked), nodes.first()), expected);
    }

    fn placed(constraint: &str) -> impl FnOnce(&mut TaskSpec) {
        let constraints = vec![constraint.to_owned()];
        |spec| spec.placement = Some(Placement { constraints, ..Default::default() })
    }

    fn authorized(spec: &mut TaskSpec) {
        let Some(Runtime::Container(container)) = &mut spec.runtime else { return };
        let registry_auth = "secret".to_owned();
        container.pull_options = Some(PullOptions { registry_auth });
    }

    #[test]
    fn only_relevant_spec_changes_make_a_task_outdated() {
        check("running", |_| {}, false);
        check("running", |spec| spec.force_update = 1, true);
        check("running", placed("node.id == n1"), false);
        check("running", placed("node.id == n2"), true);
        check("running", placed("no constraint"), false);
        check("preparing", authorized, true);
        check("ready", authorized, false);
        check("running", authorized, false);
        check("failed", authorized, true);
    }

    #[test]
    fn a_task_with_the_current_spec_version_is_not_outdated() {
        let (new, old) = (spec(RestartCondition::Any, 1), spec(RestartCondition::Any, 0));
        let task = &tasks("1:running", &old)[0];
        let mut service = service(1, &new);
        assert!(!is_dirty(task, &service, None), "equal versions are equal specs");
        service.spec_version = None;
        assert!(is_dirty(task, &service, None));
    }

    #[test]
    fn changed_ports_make_a_task_with_an_endpoint_outdated() {
        let asked = spec(RestartCondition::Any, 0);
        let mut service = service(1, &asked);
        service.spec_version = None;
        let mut task = tasks("1:running", &asked).remove(0);
        let ports = EndpointSpec { ports: vec![PortConfig::default()], ..Default::default() };
        let mut wish = service.spec.as_ref().clone();
        wish.endpoint = Some(ports.clone());
        service.spec = wish.into();
        assert!(!is_dirty(&task, &service, None));
        task.endpoint = Some(Endpoint::default().into());
        assert!(is_dirty(&task, &service, None));
        task.endpoint = Some(Endpoint { spec: Some(ports), ..Default::default() }.into());
        assert!(!is_dirty(&task, &service, None));
    }
}
