//! The keys of a limited number of objects, for a scan of the store.

use std::{collections::BTreeSet, iter};

use protocol::{
    id::{Id, NodeId, ServiceId, TaskId},
    objects::Task,
    state::{PROJECT_PREFIX, State},
};

use crate::store::{View, project_key, state_key};

/// The keys of the next objects in the store.
#[derive(Debug)]
pub struct KeyPage<K> {
    pub keys: BTreeSet<K>,
    /// The last scanned ID, or `None` at the end of the store.
    pub last: Option<Id>,
}

/// Returns the keys of the next `count` tasks after an ID.
pub fn task_keys<K: Ord, I: IntoIterator<Item = K>>(
    view: &View,
    after: Option<&Id>,
    count: usize,
    keys: impl Fn(&Task) -> I,
) -> KeyPage<K> {
    let after = after.map(|id| TaskId::from(id.clone()));
    let tasks = view.tasks_after(after.as_ref());
    key_page(tasks, count, |task| task.id.as_id(), |task| keys(task))
}

/// Returns the keys of the next `count` nodes after an ID.
pub fn node_keys<K: Ord, I: IntoIterator<Item = K>>(
    view: &View,
    after: Option<&Id>,
    count: usize,
    keys: impl Fn(&NodeId) -> I,
) -> KeyPage<K> {
    let after = after.map(|id| NodeId::from(id.clone()));
    let nodes = view.nodes_after(after.as_ref());
    key_page(nodes, count, |node| node.id.as_id(), |node| keys(&node.id))
}

/// Returns the keys of the next `count` services after an ID. Deleted services that still have
/// tasks are included.
pub fn service_keys<K: Ord, I: IntoIterator<Item = K>>(
    view: &View,
    after: Option<&Id>,
    count: usize,
    keys: impl Fn(&ServiceId) -> I,
) -> KeyPage<K> {
    let after = after.map(|id| ServiceId::from(id.clone()));
    let first = view.service_after(after.as_ref());
    let services = iter::successors(first, |last| view.service_after(Some(last)));
    key_page(services, count, |id| id.as_id(), keys)
}

/// Returns the keys of the next `count` values of typed state after an ID. `key` turns a key of the
/// store into a key of the control loop. Kinds that extend the name of `T`'s kind are included: a
/// scan for `swarm.state.stack` also finds `swarm.state.stack-part`.
pub fn state_keys<T: State, K: Ord>(
    view: &View,
    after: Option<&Id>,
    count: usize,
    key: impl Fn(&str) -> K,
) -> KeyPage<K> {
    let resources = view.resources_from(T::KIND.into(), after.cloned());
    key_page(
        resources,
        count,
        |resource| resource.id.as_id(),
        |resource| state_key::<T>(&resource.id).map(&key),
    )
}

/// Returns the names of the next `count` projects after an ID, whatever the form of their records.
pub fn project_keys(view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
    let resources = view.resources_from(PROJECT_PREFIX.into(), after.cloned());
    key_page(
        resources,
        count,
        |resource| resource.id.as_id(),
        |resource| project_key(&resource.id).map(str::to_owned),
    )
}

/// Returns the keys of the first `count` objects, which are ordered by their IDs.
pub fn key_page<T, K: Ord, I: IntoIterator<Item = K>>(
    objects: impl Iterator<Item = T>,
    count: usize,
    id: impl Fn(&T) -> &Id,
    keys: impl Fn(&T) -> I,
) -> KeyPage<K> {
    let objects: Vec<_> = objects.take(count).collect();
    let last = objects.last().filter(|_| objects.len() == count).map(|last| id(last).clone());
    KeyPage { keys: objects.iter().flat_map(keys).collect(), last }
}
