//! Finds the services that have just lost their last running task.

use std::collections::BTreeSet;

use actors_state::store::{StoreEvent, View};
use protocol::{
    id::ServiceId,
    objects::{Node, Service, TaskState},
    wire::{node_status::State, service_spec::Mode},
};

use super::condition;

#[derive(Default)]
pub(crate) struct OutageDetector {
    /// The services that need a running task and have one.
    up: BTreeSet<ServiceId>,
}

impl OutageDetector {
    /// Returns each service once, until it has had a running task again.
    pub(crate) fn record<'e>(&mut self, event: &'e StoreEvent) -> Vec<&'e Service> {
        let view = event.view();
        let mut affected = BTreeSet::new();
        match event {
            StoreEvent::Resync { .. } => {
                affected.extend(view.services().map(|it| &it.id).chain(&self.up).cloned());
            }
            StoreEvent::Committed { changes, .. } => {
                affected.extend(changes.services.keys().cloned());

                // A task that waits for its lost node does not change, so only the node shows the outage.
                for (node_id, change) in &changes.nodes {
                    if is_down(change.before.as_deref()) != is_down(change.after.as_deref()) {
                        let tasks = view.tasks_on_node(node_id);
                        affected.extend(tasks.map(|task| task.service_id.clone()));
                    }
                }

                for change in changes.tasks.values() {
                    // Only a change of a running task can begin an outage, and only a running task ends one.
                    let before =
                        change.before.iter().filter(|it| it.status.state == TaskState::RUNNING);
                    let after = change.after.iter().filter(|it| {
                        it.status.state == TaskState::RUNNING && !self.up.contains(&it.service_id)
                    });
                    affected.extend(before.chain(after).map(|task| task.service_id.clone()));
                }
            }
        }
        affected.into_iter().filter_map(|id| self.check(view, id)).collect()
    }

    fn check<'v>(&mut self, view: &'v View, id: ServiceId) -> Option<&'v Service> {
        let was_up = self.up.remove(&id);
        let service = view.service(&id).filter(|service| needs_task(service))?;
        if view.tasks_of_service(&id).any(|task| condition(view, task).is_serving()) {
            self.up.insert(id);
            return None;
        }
        was_up.then_some(service)
    }
}

fn is_down(node: Option<&Node>) -> bool {
    node.is_none_or(|node| node.status.state() == State::Down)
}

fn needs_task(service: &Service) -> bool {
    match &service.spec.mode {
        Some(Mode::Replicated(mode)) => mode.replicas > 0,
        Some(Mode::Global(_)) => !service.spec.is_stopped(),
        Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)) | None => false,
    }
}
