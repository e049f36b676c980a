//! The positions of a service, each of which one task after the other fills.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    id::{NodeId, ServiceId},
    objects::{Service, Task, TaskState},
};

use super::{
    restart_policy::should_restart,
    task::{creation_order, is_global, is_wanted},
};

/// A position of a service that one task after the other fills.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Instance {
    /// A slot of a replicated service or job.
    Slot(u64),
    /// A node of a global service or job. Its tasks have slot 0.
    Node(NodeId),
}

impl Instance {
    /// The instance that a task of the service belongs to.
    pub fn of(service: &Service, task: &Task) -> Self {
        if is_global(service) { Self::Node(task.node_id.clone()) } else { Self::Slot(task.slot) }
    }

    /// The instance of a task that may no longer have a service. The slot then decides.
    pub(crate) fn in_view(view: &View, task: &Task) -> Self {
        let service = view.service(&task.service_id);
        service.map_or(Self::Slot(task.slot), |service| Self::of(service, task))
    }

    /// The tasks of the instance, ordered by ID.
    pub fn tasks<'v>(&self, view: &'v View, service: &ServiceId) -> Vec<&'v Arc<Task>> {
        match self {
            Self::Slot(slot) => view.tasks_in_slot(service, *slot).collect(),
            Self::Node(node_id) => {
                let tasks = view.tasks_on_node(node_id);
                tasks.filter(|task| task.service_id == *service).collect()
            }
        }
    }
}

/// The tasks that fill the same position as `task`, itself included.
pub fn tasks_beside<'v>(view: &'v View, task: &Task) -> Vec<&'v Arc<Task>> {
    Instance::in_view(view, task).tasks(view, &task.service_id)
}

/// The tasks that keep an instance in use: those that should run, else the newest one if the restart policy
/// does not replace it. An instance without such a task is free.
pub(crate) fn updatable<'t>(tasks: &[&'t Arc<Task>]) -> Vec<&'t Arc<Task>> {
    let wanted: Vec<_> = tasks.iter().filter(|task| is_wanted(task)).copied().collect();
    if !wanted.is_empty() {
        return wanted;
    }
    let ended = tasks
        .iter()
        .filter(|task| task.desired_state < TaskState::REMOVE && !task.is_stopped_with_service());
    let last = ended.max_by_key(|task| creation_order(task));
    last.filter(|task| !should_restart(task, tasks.iter().copied())).into_iter().copied().collect()
}

#[cfg(test)]
mod tests {
    use protocol::{
        id::TaskId,
        wire::{TaskSpec, service_spec::Mode},
    };

    use super::{
        super::testing::{GLOBAL, GLOBAL_JOB, JOB, served, service, service_in},
        *,
    };

    fn ids(tasks: &[&Arc<Task>]) -> Vec<TaskId> {
        tasks.iter().map(|task| task.id.clone()).collect()
    }

    #[test]
    fn tasks_fill_slots_or_nodes_one_after_the_other() {
        let words = "0:failed>shutdown@n1 0:running@n1 0:running@n2 1:running@n1";
        let beside = |service: Service, id: &str| {
            let view = served(&service, words);
            ids(&tasks_beside(&view, view.task(&id.into()).unwrap())).len()
        };
        let spec = TaskSpec::default();
        assert_eq!(beside(service(1, &spec), "t1"), 3);
        assert_eq!(beside(service_in(JOB, &spec), "t4"), 1);
        assert_eq!(beside(service_in(GLOBAL, &spec), "t3"), 1);
        assert_eq!(beside(service_in(GLOBAL_JOB, &spec), "t1"), 3);
    }

    #[test]
    fn an_instance_is_in_use_until_its_last_task_may_be_replaced() {
        let check = |mode: Mode, words: &str, expected: &[&str]| {
            let service = service_in(mode, &TaskSpec::default());
            let view = served(&service, words);
            let expected: Vec<_> = expected.iter().map(|id| TaskId::from(*id)).collect();
            let tasks: Vec<_> = view.tasks_of_service(&service.id).collect();
            assert_eq!(ids(&updatable(&tasks)), expected, "{words}");
        };
        check(GLOBAL, "0:complete>shutdown@n1 0:running@n1", &["t2"]);
        check(GLOBAL, "0:complete>shutdown@n1 0:new>ready@n1", &["t2"]);
        check(GLOBAL, "0:complete>shutdown@n1", &[]);
        check(JOB, "0:complete@n1", &["t1"]);
        check(JOB, "0:failed>shutdown@n1", &[]);
        check(JOB, "0:complete>shutdown@n1", &["t1"]);
    }
}
