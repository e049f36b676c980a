//! Which changes of the store need a scan of all slots of a service. Updates and restarts replace tasks
//! within a slot, and need none: their cost does not depend on the number of replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_placement::spec::is_dirty;
use actors_state::store::{Changes, ObjectChange, View};
use protocol::{
    id::ServiceId,
    objects::{Task, TaskState},
};

use super::updated;
use crate::orchestrator::{
    instance::updatable,
    task::{is_other_node, replicas},
};

/// The services that may have too many or too few tasks, each with the index at which that was last
/// noticed. They are scanned after every change of a slot, because it can make a planned change void.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UnsettledServices(BTreeMap<ServiceId, u64>);

impl UnsettledServices {
    /// Records that a service may need changes in this view.
    pub(crate) fn insert(&mut self, view: &View, id: &ServiceId) {
        let since = self.0.entry(id.clone()).or_default();
        *since = view.index().max(*since);
    }

    /// Records that a scan of the view with this index has found nothing to change.
    pub(crate) fn settle(&mut self, id: &ServiceId, index: u64) {
        if self.0.get(id).is_some_and(|since| *since <= index) {
            self.0.remove(id);
        }
    }

    /// Returns the services to scan after a change.
    pub(crate) fn follow(&mut self, view: &View, changes: &Changes) -> BTreeSet<ServiceId> {
        let nodes = changes.nodes.iter().filter(|(_, node)| is_other_node(node));
        let on_nodes = nodes.flat_map(|(id, _)| view.tasks_on_node(id));
        let mut unsettled: BTreeSet<_> =
            changes.services.keys().chain(on_nodes.map(|task| &task.service_id)).collect();
        let mut slots = BTreeMap::<_, Vec<_>>::new();
        for change in changes.tasks.values() {
            let Some(task) = change.latest() else { continue };
            slots.entry((&task.service_id, task.slot)).or_default().push(change);
        }
        let mut scanned = BTreeSet::new();
        for ((id, slot), changed) in slots {
            if unsettled.contains(id) || !changed.iter().any(|task| affects_slots(view, task)) {
                continue;
            }
            if !stays_filled(view, id, slot, &changed) {
                unsettled.insert(id);
            } else if self.0.contains_key(id) {
                scanned.insert(id);
            }
        }
        unsettled.iter().for_each(|id| self.insert(view, id));
        unsettled.union(&scanned).map(|id| (*id).clone()).collect()
    }
}

/// Whether a slot was in use before these changes of its tasks, still is, and has no task too many.
fn stays_filled(view: &View, id: &ServiceId, slot: u64, changed: &[&ObjectChange<Task>]) -> bool {
    let Some(service) = view.service(id).filter(|service| replicas(service).is_some()) else {
        return false;
    };
    let after: Vec<_> = view.tasks_in_slot(id, slot).collect();
    let changed_ids: BTreeSet<_> =
        changed.iter().filter_map(|change| Some(&change.latest()?.id)).collect();
    let unchanged = after.iter().copied().filter(|task| !changed_ids.contains(&task.id));
    let before: Vec<&Arc<Task>> =
        unchanged.chain(changed.iter().filter_map(|change| change.before.as_ref())).collect();
    let filling = updatable(&after);
    !filling.is_empty()
        && !updatable(&before).is_empty()
        && updated(view, service, slot, &filling).is_empty()
}

/// Whether a change of a task may affect its slot. Most status reports do not.
fn affects_slots(view: &View, ObjectChange { before, after, .. }: &ObjectChange<Task>) -> bool {
    let (Some(before), Some(after)) = (before, after) else { return true };
    // A task of an earlier spec can become up to date by getting a node or its image.
    let is_outdated = |task: &Task| {
        let service = view.service(&task.service_id);
        service.is_some_and(|service| is_dirty(task, service, view.node(&task.node_id)))
    };
    before.desired_state != after.desired_state
        || (before.status.state <= TaskState::RUNNING && after.status.state > TaskState::RUNNING)
        || (is_outdated(before) && !is_outdated(after))
}

#[cfg(test)]
mod tests {
    use protocol::{objects::Kind, wire::restart_policy::RestartCondition};

    use super::*;
    use crate::orchestrator::testing::{at, change, served, service, spec};
    use actors_state::store::Transaction;

    /// Whether a write leads to a scan of a service with an outdated task, which has a history.
    fn is_scanned(unsettled: &mut UnsettledServices, write: impl FnOnce(&mut Transaction)) -> bool {
        let service = service(1, &spec(RestartCondition::Any, 0));
        let before = served(&service, "1!:failed>shutdown@n1 1!:running@n1");
        let mut tx = Transaction::begin(&before);
        write(&mut tx);
        let sealed = tx.seal(10, at(9));
        unsettled.follow(&sealed.view, &sealed.changes).contains(&"s".into())
    }

    fn stop(tx: &mut Transaction) {
        change(tx, "t2", |task| task.desired_state = TaskState::SHUTDOWN);
    }

    fn create(tx: &mut Transaction, id: &str, slot: u64) {
        let service = tx.service(&"s".into()).unwrap();
        let (spec_version, desired_state) = (service.spec_version, TaskState::READY);
        let (id, service_id) = (id.into(), service.id.clone());
        let task = Task { id, service_id, slot, spec_version, desired_state, ..Task::default() };
        tx.create(task).unwrap();
    }

    fn replace(tx: &mut Transaction) {
        stop(tx);
        create(tx, "new", 1);
    }

    #[test]
    fn replacing_a_task_scans_no_other_slots() {
        let check = |write: fn(&mut Transaction)| is_scanned(&mut Default::default(), write);
        assert!(!check(replace));
        assert!(!check(|tx| create(tx, "new", 1)), "beside the outdated one");
        assert!(!check(|tx| tx.remove(Kind::Task, &"t1".into()).unwrap()), "the history");
        assert!(check(stop), "the slot is free");
        assert!(check(|tx| create(tx, "new", 2)), "a slot too many");
        assert!(check(|tx| ["a", "b"].into_iter().for_each(|id| create(tx, id, 1))));
    }

    #[test]
    fn service_is_scanned_until_a_later_scan_has_found_nothing() {
        let mut unsettled = UnsettledServices::default();
        assert!(is_scanned(&mut unsettled, stop));
        unsettled.settle(&"s".into(), 9);
        assert!(is_scanned(&mut unsettled, replace));
        unsettled.settle(&"s".into(), 10);
        assert!(!is_scanned(&mut unsettled, replace));
    }
}
