//! Applies committed log entries to the store. Applying never fails: every member skips the same
//! actions and applies the others.

use std::sync::Arc;

use protocol::{
    objects::{Interner, Object, Task},
    wire::{self, StoreActionKind, store_action::Target},
};

use super::{Changes, Error, ObjectWrite, View, table::Tables};

/// An action that could not be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedAction {
    /// The position of the action in its entry, from 0.
    pub position: usize,
    /// Why it was skipped.
    pub reason: ApplyError,
}

/// Why an action could not be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The action has no kind, or one that this version does not know.
    #[error("unknown kind of action {0}")]
    UnknownAction(i32),
    /// The action has no object, or one of a kind that this version does not know.
    #[error("action without an object")]
    NoObject,
    /// The store refuses the write.
    #[error(transparent)]
    Refused(#[from] Error),
}

/// Applies one entry. The leader compared the versions before it proposed the entry, so they are
/// not checked again.
pub fn apply(
    view: &View,
    index: u64,
    actions: Vec<wire::StoreAction>,
    interner: &mut Interner,
) -> (View, Changes, Vec<SkippedAction>) {
    let mut view = view.clone();
    let (changes, _, skipped) = apply_in_place(&mut view, index, actions, interner);
    (view, changes, skipped)
}

/// Like [`apply`], but copies only what the view shares with others. Also returns the writes that had an effect.
pub(super) fn apply_in_place(
    view: &mut View,
    index: u64,
    actions: Vec<wire::StoreAction>,
    interner: &mut Interner,
) -> (Changes, Vec<ObjectWrite>, Vec<SkippedAction>) {
    let (mut changes, mut writes, mut skipped) = (Changes::default(), Vec::new(), Vec::new());
    let moment = Arc::make_mut(&mut view.moment);
    moment.index = index;
    for (position, action) in actions.into_iter().enumerate() {
        let kind = action.action();
        let outcome = match (kind, action.action, action.target) {
            (_, _, None) => Err(ApplyError::NoObject),
            (StoreActionKind::Unknown, number, Some(_)) => Err(ApplyError::UnknownAction(number)),
            (StoreActionKind::StoreActionCreate, _, Some(target)) => {
                let object = share(written(target, index, &moment.tables), interner);
                moment
                    .tables
                    .create(&object, &mut changes)
                    .map(|()| object)
                    .map_err(ApplyError::from)
            }
            (StoreActionKind::StoreActionUpdate, _, Some(target)) => {
                let object = share(written(target, index, &moment.tables), interner);
                moment
                    .tables
                    .update(&object, &mut changes)
                    .map(|()| object)
                    .map_err(ApplyError::from)
            }
            (StoreActionKind::StoreActionRemove, _, Some(target)) => {
                let object = Object::from_target(target);
                let removed = moment.tables.remove(object.kind(), object.id(), &mut changes);
                drop_shared_bodies(&object, &moment.tables, interner);
                removed.map_err(ApplyError::from)
            }
        };
        match outcome {
            Ok(object) => writes.push(ObjectWrite { kind, object }),
            Err(reason) => skipped.push(SkippedAction { position, reason }),
        }
    }
    (changes, writes, skipped)
}

/// The object that the entry with this index creates or updates.
fn written(target: Target, index: u64, tables: &Tables) -> Object {
    let mut object = Object::from_target(target);
    if let Object::Task(task) = &mut object {
        match tables.tasks.get(&task.id) {
            Some(stored) => keep_own_fields(Arc::make_mut(task), stored),
            None if task.created_index == 0 => Arc::make_mut(task).created_index = index,
            None => {}
        }
    }
    object
}

/// Keeps the fields of a task that Docker's managers do not know, and drop when they
/// write it.
///
/// An update never changes the creation index. A member that has started from a snapshot of such a
/// manager has no index for the tasks in it. They are the oldest, and their times order them. If
/// one of them got its index later, it would seem newer than the others.
fn keep_own_fields(task: &mut Task, stored: &Task) {
    let has_own_fields = task.created_index != 0
        || task.running_since != 0
        || task.update_iteration != 0
        || task.first_attempt
        || task.must_move
        || task.deleted_attempts.is_some();
    if !has_own_fields {
        task.running_since = stored.running_since;
        task.update_iteration = stored.update_iteration;
        task.first_attempt = stored.first_attempt;
        task.must_move = stored.must_move;
        task.deleted_attempts.clone_from(&stored.deleted_attempts);
    }
    task.created_index = stored.created_index;
}

/// Removes the shared bodies of a service from the interner, unless the service still exists.
fn drop_shared_bodies(removed: &Object, tables: &Tables, interner: &mut Interner) {
    let service = match removed {
        Object::Service(service) => &service.id,
        Object::Task(task) => &task.service_id,
        Object::Cluster(_)
        | Object::Config(_)
        | Object::Extension(_)
        | Object::Network(_)
        | Object::Node(_)
        | Object::Resource(_)
        | Object::Secret(_)
        | Object::Volume(_) => return,
    };
    if !tables.services.contains_key(service) {
        interner.forget(service);
    }
}

/// Shares equal bodies between the tasks of a service.
pub(super) fn share(object: Object, interner: &mut Interner) -> Object {
    match object {
        Object::Task(task) => interner.share(Arc::unwrap_or_clone(task)).into(),
        Object::Cluster(_)
        | Object::Config(_)
        | Object::Extension(_)
        | Object::Network(_)
        | Object::Node(_)
        | Object::Resource(_)
        | Object::Secret(_)
        | Object::Service(_)
        | Object::Volume(_) => object,
    }
}
