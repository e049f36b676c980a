//! Tests of which tasks are outdated. They need the fixtures of the orchestrator.

use std::sync::Arc;

use protocol::wire::{
    ContainerSpec, Endpoint, EndpointSpec, Placement, PortConfig, TaskSpec,
    container_spec::PullOptions, restart_policy::RestartCondition, task_spec::Runtime,
};

use crate::orchestrator::testing::{nodes, service, spec, state, tasks};
use actors_placement::spec::*;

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
    let Some(container) = spec.container_mut() else { return };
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
