//! The keys of the binder: which ones a change of the store affects, and what is written for each.
//!
//! The *binder* is the control loop that binds existing data, and a *key* is one item of its work queue. A *user* of a
//! volume is a slot (such as `db.1`) or a job that mounts the volume. A *hold* keeps the tasks of a volume from
//! starting during a transfer, which is a move or an export.

use std::collections::BTreeMap;

use actors_placement::bindings::{
    VolumeUser,
    image_volumes::{has_local_volumes, report},
    record,
};
use actors_state::store::{Changes, Error, Transaction, View, state_key};
use protocol::{
    id::ServiceId,
    objects::Task,
    swarm::{ServiceImages, VolumeRecord},
};

use super::{adoption, removal, reported_images, search::SearchResult};

/// What the binder examines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BinderKey {
    /// A slot whose tasks have local volumes.
    Slot { service: ServiceId, slot: u64 },
    /// A volume for which the nodes have answered a search.
    Found { volume: String },
    /// A hold, which ends if its transfer is abandoned.
    Hold { volume: String, id: String },
    /// A volume of a removed service, or of a one-off job.
    Unused { volume: String },
    /// A removed service whose images have declared volumes.
    RemovedService { id: String },
}

impl BinderKey {
    /// Makes the write for this key: binds a slot to the data that it has, stores what a search of the nodes has found,
    /// ends an abandoned hold, or deletes the bindings of removed services. `found` has the search results, by volume.
    pub(crate) fn write(
        &self,
        tx: &mut Transaction,
        found: &BTreeMap<String, SearchResult>,
    ) -> Result<(), Error> {
        match self {
            Self::Slot { service, slot } => {
                if let Some(images) = reported_images::updated(tx, service, *slot) {
                    tx.put_state(service.as_str(), &images)?;
                }
                for change in adoption::of_slot(tx, service, *slot) {
                    change.write(tx)?;
                }
            }
            Self::Found { volume } => {
                if let Some(result) = found.get(volume) {
                    result.write(tx, volume)?;
                }
            }
            Self::Hold { volume, id } => {
                removal::end_hold(tx, volume, id)?;
            }
            Self::Unused { volume } => removal::prune(tx, volume)?,
            // A project may have created the service again, with the same ID.
            Self::RemovedService { id } if tx.service(&id.as_str().into()).is_some() => {}
            Self::RemovedService { id } => tx.remove_state::<ServiceImages>(id)?,
        }
        Ok(())
    }
}

/// Returns the slots of changed tasks, the holds in changed records, and the volumes that may have
/// lost a user.
pub(crate) fn affected(view: &View, changes: &Changes) -> impl Iterator<Item = BinderKey> {
    let slots = changes.tasks.values().filter_map(|change| slot_key(view, change.latest()?));

    let changed_records = changes.resources.keys().filter_map(state_key::<VolumeRecord>);
    let holds = changed_records.filter_map(|volume| hold_key(view, volume));

    // The replicas, `sticky` and the reported images of a service decide which volumes of its image are bound.
    let changed_services = changes.services.keys().map(ServiceId::as_str);
    let changed_images = changes.resources.keys().filter_map(state_key::<ServiceImages>);
    let of_images = changed_services.chain(changed_images).flat_map(|id| image_keys(view, id));

    slots.chain(holds).chain(given_up_volumes(view, changes)).chain(of_images)
}

/// Returns the keys of all services whose images have declared volumes, including removed ones.
pub(crate) fn all_image_keys(view: &View) -> impl Iterator<Item = BinderKey> {
    view.states::<ServiceImages>("").flat_map(|(id, _)| image_keys(view, id))
}

/// Returns the keys of a service that may be bound to the volumes of its images, or was removed with such volumes.
fn image_keys(view: &View, id: &str) -> Vec<BinderKey> {
    match view.service(&id.into()) {
        Some(service) if service.spec.binds_image_volumes() => slots_of_service(view, &service.id),
        None if view.state_version::<ServiceImages>(id).is_some() => {
            vec![BinderKey::RemovedService { id: id.to_owned() }]
        }
        Some(_) | None => Vec::new(),
    }
}

/// Returns the volumes of removed services, and of changed one-off jobs, which give up their
/// volumes when they end.
fn given_up_volumes(view: &View, changes: &Changes) -> impl Iterator<Item = BinderKey> {
    let giving_up = changes.services.values().filter(|change| match &change.after {
        None => true,
        Some(service) => service.runs().is_some_and(|runs| runs.is_one_off()),
    });

    // Only jobs, which count their slots from 0, and first slots can lose their bindings.
    giving_up
        .filter_map(|change| change.before.as_ref())
        .filter_map(|service| VolumeUser::in_slot(view, service, u64::from(!service.spec.is_job())))
        .flat_map(|user| user.volumes)
        .map(|volume| BinderKey::Unused { volume: volume.name })
}

/// Returns the keys of all holds. A scan of the services would not find them.
pub(crate) fn all_holds(view: &View) -> impl Iterator<Item = BinderKey> {
    view.states::<VolumeRecord>("").filter_map(|(volume, _)| hold_key(view, volume))
}

/// Returns the slots of a service with local volumes. The tasks of other services are not read.
pub(crate) fn slots_of_service(view: &View, id: &ServiceId) -> Vec<BinderKey> {
    let Some(service) = view.service(id) else { return Vec::new() };
    let has_volumes = service.task_spec().is_some_and(|spec| spec.may_have_local_volumes());
    if !has_volumes && !service.spec.binds_image_volumes() {
        return Vec::new();
    }

    view.tasks_of_service(id).filter_map(|task| slot_key(view, task)).collect()
}

/// Returns the key for the slot of a task, if the task has local volumes.
fn slot_key(view: &View, task: &Task) -> Option<BinderKey> {
    let reports_volumes = report(task).is_some_and(|declared| {
        !declared.paths.is_empty() || task.spec.anonymous_targets().next().is_some()
    });
    let has_volumes = reports_volumes || has_local_volumes(view, &task.service_id, &task.spec);
    has_volumes.then(|| BinderKey::Slot { service: task.service_id.clone(), slot: task.slot })
}

/// Returns the key for the hold of a volume, if it has one.
fn hold_key(view: &View, volume: &str) -> Option<BinderKey> {
    let id = record(view, volume).hold_id;
    if id.is_empty() {
        return None;
    }
    Some(BinderKey::Hold { volume: volume.to_owned(), id })
}
