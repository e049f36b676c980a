//! Counts restarts: those that nodes report of containers, and new tasks in the place of one that has ended by itself
//! or was lost. Only managers can, because the new task often runs on another node. Also tells from the times of the
//! restarts whether a service keeps restarting.

use actors_loops::orchestrator::{
    instance::Instance,
    task::{creation_order, is_job, is_wanted},
};
use actors_state::store::{Changes, StoreEvent, View};
use imbl::OrdMap;
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    objects::{Service, Task, TaskState},
};

use super::is_lost;

/// A service keeps restarting while one of its instances has had two restarts within this time.
const RECENT_SECONDS: i64 = 600;

/// The restarts of each service. A clone is cheap.
#[derive(Clone, Default)]
pub struct RestartCounts(OrdMap<ServiceId, ServiceRestarts>);

#[derive(Clone, Default)]
struct ServiceRestarts {
    total: u64,
    instances: OrdMap<Instance, u64>,
    /// The time of each instance's last restart with the current spec, in seconds since 1970.
    last_at: OrdMap<Instance, i64>,
    /// The time of the second-to-last restart of an instance; of all instances, the latest such time.
    repeated_after: Option<i64>,
}

impl ServiceRestarts {
    /// Notes that an instance has ended by itself. `at` is in seconds since 1970.
    fn note_crash(&mut self, instance: Instance, at: i64) {
        // The time of the restart before this one is kept: while that time is recent, the instance has had two recent
        // restarts.
        let previous_at = self.last_at.insert(instance, at);
        self.repeated_after = self.repeated_after.max(previous_at);
    }

    /// Counts restarts of an instance: a slot, or a node of a global service.
    fn count(&mut self, instance: Instance, restarts: u64) {
        self.total = self.total.saturating_add(restarts);
        let of_instance = self.instances.entry(instance).or_default();
        *of_instance = of_instance.saturating_add(restarts);
    }
}

impl RestartCounts {
    /// The restarts of all tasks of a service.
    pub fn of_service(&self, id: &str) -> u64 {
        self.0.get(&ServiceId::from(id)).map_or(0, |restarts| restarts.total)
    }

    /// Whether a slot or node of a service has had two restarts within the last `RECENT_SECONDS`, even if its task runs
    /// at the moment.
    pub fn keeps_restarting(&self, id: &str, now: Timestamp) -> bool {
        let since = self.0.get(&ServiceId::from(id)).and_then(|restarts| restarts.repeated_after);
        since.is_some_and(|since| now.seconds - since < RECENT_SECONDS)
    }

    /// The restarts in the slot of a task, or on its node.
    pub(crate) fn of_task(&self, view: &View, task: &Task) -> u64 {
        let count = self.0.get(&task.service_id).and_then(|restarts| {
            restarts.instances.get(&Instance::of(view.service(&task.service_id)?, task))
        });
        count.copied().unwrap_or(0)
    }

    /// Counts the restarts among the tasks that were created after `since`.
    pub(crate) fn record(&mut self, event: &StoreEvent, since: Timestamp) {
        let StoreEvent::Committed { view, changes } = event else {
            let counts = self.0.clone().into_iter();
            self.0 = counts.filter(|(id, _)| event.view().service(id).is_some()).collect();
            return;
        };

        self.record_services(changes);
        self.record_tasks(view, changes, since);
        self.record_containers(view, changes, since);
    }

    /// Counts the restarts of containers that were stored at `since` or later.
    fn record_containers(&mut self, view: &View, changes: &Changes, since: Timestamp) {
        for change in changes.tasks.values() {
            let (Some(before), Some(task)) = (&change.before, &change.after) else { continue };
            let added = task.restart_count().saturating_sub(before.restart_count());
            let stored_at = task.status.applied_at.unwrap_or(since).seconds;

            // A node that returns also reports the end of a container that was replaced meanwhile.
            if added > 0
                && is_wanted(task)
                && stored_at >= since.seconds
                && let Some(service) = view.service(&task.service_id)
            {
                let restarts = self.0.entry(service.id.clone()).or_default();
                restarts.count(Instance::of(service, task), added);
                restarts.note_crash(Instance::of(service, task), stored_at);
            }
        }
    }

    /// Forgets removed services. A service with a new task spec keeps its counts but loses the
    /// times of its restarts, so that it does not count as restarting once it is corrected.
    fn record_services(&mut self, changes: &Changes) {
        for (id, change) in &changes.services {
            if change.after.is_none() {
                self.0.remove(id);
            } else if let Some(restarts) = self.0.get_mut(id)
                && change.may_have_changed(|service| service.spec.task.clone())
            {
                restarts.last_at.clear();
                restarts.repeated_after = None;
            }
        }
    }

    /// Counts a restart for each task, created at `since` or later, whose predecessor needed one. Forgets each instance
    /// (a slot, or a node of a global service) that has no task left, as after scaling down.
    fn record_tasks(&mut self, view: &View, changes: &Changes, since: Timestamp) {
        for change in changes.tasks.values().filter(|change| change.is_creation_or_removal()) {
            let Some(task) = change.latest() else { continue };
            let Some(service) = view.service(&task.service_id) else { continue };
            let instance = Instance::of(service, task);
            let tasks = instance.tasks(view, &service.id);

            if tasks.is_empty()
                && let Some(restarts) = self.0.get_mut(&service.id)
            {
                restarts.instances.remove(&instance);
                restarts.last_at.remove(&instance);
            }

            let created_at = task.meta.created_at.unwrap_or(since).seconds;
            let is_new = change.before.is_none() && created_at >= since.seconds;
            let previous = tasks
                .into_iter()
                .filter(|other| creation_order(other) < creation_order(task))
                .max_by_key(|other| creation_order(other));
            let Some(previous) =
                previous.filter(|previous| is_new && needs_restart(view, service, previous))
            else {
                continue;
            };

            let restarts = self.0.entry(service.id.clone()).or_default();
            restarts.count(instance.clone(), 1);
            // The loss of a node says nothing about the program.
            if !is_lost(view, previous) {
                restarts.note_crash(instance, created_at);
            }
        }
    }
}

fn needs_restart(view: &View, service: &Service, task: &Task) -> bool {
    match task.status.state {
        TaskState::FAILED | TaskState::REJECTED | TaskState::ORPHANED => true,
        TaskState::COMPLETE => !is_job(service),
        state => state <= TaskState::RUNNING && is_lost(view, task),
    }
}
