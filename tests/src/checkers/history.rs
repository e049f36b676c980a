//! In the end, no instance of a service has more tasks than the history limit.

use std::collections::BTreeMap;

use actors::store::View;
use protocol::objects::Service;

use crate::services::{instance, is_job};

/// Whatever the limit is, an instance keeps its newest task and that of the last update.
const KEPT_MIN: usize = 2;

/// The history limit of the cluster, if it has one.
pub(super) fn limit(view: &View) -> Option<usize> {
    let limit = view.default_cluster()?.spec.orchestration?.task_history_retention_limit;
    limit.try_into().ok()
}

/// An instance with too many tasks. Jobs keep those that have completed.
pub(super) fn unfit(view: &View, service: &Service) -> Option<String> {
    let limit = limit(view).filter(|_| !is_job(service))?;
    let mut counts = BTreeMap::<_, usize>::new();
    for task in view.tasks_of_service(&service.id) {
        *counts.entry(instance(view, task)).or_default() += 1;
    }
    let (instance, count) = counts.into_iter().find(|(_, count)| *count > limit.max(KEPT_MIN))?;
    Some(format!("{instance:?} has {count} tasks, and the history limit is {limit}"))
}

#[cfg(test)]
mod tests {
    use protocol::{
        objects::{Cluster, Object, TaskState},
        wire::{self, ReplicatedService, service_spec::Mode},
    };

    use super::*;
    use crate::replay::testing::{service, task, view};

    #[test]
    fn ended_tasks_beyond_the_limit_are_found() {
        let is_fit = |task_history_retention_limit| {
            let annotations =
                Some(wire::Annotations { name: "default".to_owned(), ..Default::default() });
            let orchestration = Some(wire::OrchestrationConfig {
                task_history_retention_limit,
                ..Default::default()
            });
            let spec = Some(wire::ClusterSpec { annotations, orchestration, ..Default::default() });
            let cluster =
                Cluster::from(wire::Cluster { id: "c".to_owned(), spec, ..Default::default() });
            let service = service(Mode::Replicated(ReplicatedService { replicas: 1 }), 0);
            let tasks = ["a", "b", "c"]
                .map(|id| task(id, 1, TaskState::SHUTDOWN, TaskState::FAILED).into());
            let store =
                view([Object::from(cluster), service.clone().into()].into_iter().chain(tasks));
            unfit(&store, &service).is_none()
        };
        assert_eq!([0, 2, 3, -1].map(is_fit), [false, false, true, true]);
    }
}
