//! Table tests of the planner, and the services that they share.

mod groups;
mod handover;
mod order;
mod steps;

use protocol::{
    swarm::{DependencyCondition, StackService},
    wire::{
        Annotations, ContainerSpec, Service, ServiceSpec, TaskSpec, Version, task_spec::Runtime,
    },
};

use super::{Planner, Running};

/// The spec version of every running service.
const RUNNING_VERSION: u64 = 7;

fn spec(name: &str, image: &str) -> ServiceSpec {
    let container = ContainerSpec { image: image.into(), ..Default::default() };
    ServiceSpec {
        annotations: Some(Annotations { name: name.into(), ..Default::default() }),
        task: Some(TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() }),
        ..Default::default()
    }
}

/// Returns running services with these specs. Each has the ID `id-NAME`.
fn running(specs: impl IntoIterator<Item = ServiceSpec>) -> Running {
    let mut running = Running::new();
    for spec in specs {
        let name = spec.name().to_owned();
        let service = Service {
            id: format!("id-{name}"),
            spec: Some(spec),
            spec_version: Some(Version { index: RUNNING_VERSION }),
            ..Default::default()
        };
        running.insert(name, service);
    }
    running
}

fn independent(spec: ServiceSpec) -> StackService {
    StackService { spec: Some(spec), ..Default::default() }
}

fn depending_on_db(spec: ServiceSpec, condition: DependencyCondition) -> StackService {
    StackService { spec: Some(spec), depends_on: [("db".to_owned(), condition.into())].into() }
}

/// Returns a planner for services without dependencies.
fn planner(specs: impl IntoIterator<Item = ServiceSpec>) -> Planner {
    Planner::new(specs.into_iter().map(independent).collect())
}

/// Returns a planner for `db`, and for `web`, which depends on it. Both have the image `v1`.
fn db_and_web(condition: DependencyCondition) -> Planner {
    Planner::new(vec![independent(spec("db", "v1")), depending_on_db(spec("web", "v1"), condition)])
}

/// Tells [`Planner::steps`] to leave every running service that has no spec.
fn prune_nothing(_name: &str) -> bool {
    false
}
