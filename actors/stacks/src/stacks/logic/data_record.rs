//! Stores the record of a project's data. Only Compose projects have one.

use std::collections::{BTreeMap, BTreeSet};

use actors_placement::bindings::{image_volumes::kept_by_service, of_volume};
use actors_security::access::logic::projects::{forget_volume, keep_uses};
use actors_state::store::{self, Transaction, View};
use project_plan::{
    data::{record_after_removal, record_removed_service, review_data},
    protection::protected_volumes,
};
use prost::Message;
use protocol::{
    finding::FindingCode,
    image_volume::VolumeOwner,
    swarm::{DataUse, ProjectData, Stack},
    wire::ServiceSpec,
};
use rollout::{NAMESPACE_LABEL, planner::Running};

use super::{chores, data_snapshot, observe};
use crate::control::{Error, logic::service};

/// The largest encoded record. That is room for about 2,000 mounts.
pub(in crate::stacks) const RECORD_BYTES_MAX: usize = 256 << 10;

/// How many projects can have a record.
const PROJECTS_MAX: usize = 10_000;

/// How many records the removal of one volume changes. The others are corrected by their next deployment.
const SHARERS_MAX: usize = 2;

/// Whether a stack with these specs has a record, or gets one.
pub(super) fn is_kept<'s>(
    view: &View,
    stack: &str,
    mut specs: impl Iterator<Item = &'s ServiceSpec>,
) -> bool {
    view.project_data(stack).is_some() || specs.any(ServiceSpec::is_of_project)
}

/// Refuses to change a project while a manager of the previous release could lose its facts. A plain stack has none.
pub fn check_upgraded<'s>(
    view: &View,
    stack: &str,
    specs: impl Iterator<Item = &'s ServiceSpec>,
) -> Result<(), Error> {
    match view.check_upgraded() {
        Err(refusal) if is_kept(view, stack, specs) => Err(Error::FailedPrecondition(refusal)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns those of some volumes that a project protects, each with the name of that project.
pub fn protecting_projects(view: &View, volumes: &[String]) -> BTreeMap<String, String> {
    let asked = BTreeSet::from_iter(volumes.iter().map(String::as_str));
    let mut projects = BTreeMap::new();

    for (project, record) in view.projects() {
        for volume in protected_volumes(&record.data.unwrap_or_default()) {
            if asked.contains(volume) {
                projects.insert(volume.to_owned(), project.clone());
            }
        }
    }
    projects
}

/// Refuses a record that the managers have no room for.
pub(super) fn check_limits(view: &View, project: &str, record: &ProjectData) -> Result<(), Error> {
    let is_new = view.project_data(project).is_none();
    if is_new && !has_room_for_project(view) {
        return Err(Error::invalid(format!(
            "the cluster already records the data of {PROJECTS_MAX} projects: delete the volumes \
             of removed projects"
        )));
    }

    match describe_excess(view, project, record) {
        Some(excess) => Err(Error::invalid(excess)),
        None => Ok(()),
    }
}

/// A removed project may keep only its places, and then does not count. Records are decoded only near the limit.
fn has_room_for_project(view: &View) -> bool {
    view.project_names().len() < PROJECTS_MAX
        || view.projects().filter(|(_, record)| record.data.is_some()).count() < PROJECTS_MAX
}

/// Says by how much a record is too large, if it is. A move of folders can leave the stored record above the limit, so
/// any change that does not enlarge it is allowed.
fn describe_excess(view: &View, project: &str, record: &ProjectData) -> Option<String> {
    let bytes = record.encoded_len();
    let stored_bytes = || view.project_data(project).unwrap_or_default().encoded_len();
    if bytes <= RECORD_BYTES_MAX || bytes <= stored_bytes() {
        return None;
    }

    Some(format!(
        "the record of the mounts of project {project} needs {} KiB, and the limit is {} KiB: \
         split the project, or delete its unused volumes",
        bytes.div_ceil(1 << 10),
        RECORD_BYTES_MAX >> 10
    ))
}

/// Writes the record that a request leads to, or refuses the request.
pub(super) fn store(
    tx: &mut Transaction,
    project: &str,
    record: &ProjectData,
) -> Result<(), Error> {
    check_limits(tx, project, record)?;
    Ok(tx.put_project_data(project, Some(record))?)
}

/// Writes the record for a rollout or a removal, which a refusal would keep from ever ending. If it is too large, the
/// stored record stays with its protection, and the result is a warning, which is also logged.
fn store_or_warn(
    tx: &mut Transaction,
    project: &str,
    record: &ProjectData,
) -> Result<Option<String>, store::Error> {
    let Some(excess) = describe_excess(tx, project, record) else {
        tx.put_project_data(project, Some(record))?;
        return Ok(None);
    };

    tracing::warn!(project, reason = excess, "newest mounts of a project not recorded");
    Ok(Some(format!("the newest mounts are not recorded or protected, because {excess}")))
}

/// Adds the volumes of images after a rollout has completed, and names the data that new images have left.
pub(super) fn review(tx: &mut Transaction, stack: &mut Stack) -> Result<(), store::Error> {
    if tx.project_data(&stack.name).is_none() {
        return Ok(());
    }

    let plan =
        review_data(&observe::running(tx, &stack.name), &data_snapshot::take(tx, &stack.name));
    chores::add_findings(stack, plan.findings);

    if let Some(warning) = store_or_warn(tx, &stack.name, &plan.record)? {
        chores::add_findings(stack, [FindingCode::DataAtRisk.about("", warning)]);
    }
    Ok(())
}

/// Records where the services of a project leave their data, before they are removed.
pub(super) fn note_removal(tx: &mut Transaction, project: &str) -> Result<(), store::Error> {
    let running = observe::running(tx, project);
    if !is_kept(tx, project, running.values().filter_map(|service| service.spec.as_ref())) {
        return Ok(());
    }
    store_remains(tx, project, &running)
}

/// Removes a service. One of a project gets the volumes of its image back when it is created again.
pub fn remove_service(tx: &mut Transaction, id: &str) -> Result<(), Error> {
    let removed = service::get(tx, id)?.clone();
    keep_uses(tx, &removed);

    // Once the revisions of a project are gone, `note_removal` has recorded all its services.
    if let Some(project) = removed.spec.label(NAMESPACE_LABEL)
        && removed.spec.is_of_project()
        && tx.state_version::<Stack>(project).is_some()
        && !kept_by_service(tx, &removed).is_empty()
        && let Some(mut record) = tx.project_data(project)
    {
        let cluster = data_snapshot::of_service(tx, &removed);
        record_removed_service(&mut record, &removed.to_wire_without_history(), &cluster);
        store_or_warn(tx, project, &record)?;
    }
    service::remove(tx, id)
}

/// Drops a deleted volume from the records of removed projects and services, so that those of previews do not pile up.
pub fn note_deleted_volume(tx: &mut Transaction, volume: &str) -> Result<(), store::Error> {
    forget_volume(tx, volume)?;
    forget_left_volume(tx, volume)?;
    forget_per_node_volume(tx, volume)?;

    let owner = VolumeOwner::of_volume(volume);
    let is_named_after = |id: &str| owner.is_some_and(|owner| owner.service_id == id);
    let is_concerned = |project: &&str| {
        let record = tx.project_data(project).unwrap_or_default();
        let has_volume = data_snapshot::volumes_in(&record).any(|own| own == volume);
        let has_reservation = record.reserved_service_ids.values().any(|id| is_named_after(id));
        has_reservation || (has_volume && is_removed(tx, project))
    };

    let projects = tx.project_names().into_iter().filter(is_concerned);
    for project in Vec::from_iter(projects.take(SHARERS_MAX).map(str::to_owned)) {
        let mut record = tx.project_data(&project).unwrap_or_default();
        if let Some(owner) = owner {
            release_slot(&mut record, owner);
        }
        tx.put_project_data(&project, Some(&record))?;

        if is_removed(tx, &project) {
            store_remains(tx, &project, &Running::new())?;
        }
    }
    Ok(())
}

/// Forgets the slot of a deleted volume. A removed service keeps its ID while other slots have volumes that are named after it.
fn release_slot(record: &mut ProjectData, owner: VolumeOwner<'_>) {
    let mut reservations = record.reserved_service_ids.iter();
    let Some((service, _)) = reservations.find(|(_, id)| *id == owner.service_id) else { return };
    let service = service.clone();

    if let Some(slots) = record.slot_nodes.get_mut(&service) {
        slots.node_ids.remove(&owner.slot);
        if !slots.node_ids.is_empty() {
            return;
        }
    }
    record.slot_nodes.remove(&service);
    record.reserved_service_ids.remove(&service);
}

fn is_removed(view: &View, project: &str) -> bool {
    view.state_version::<Stack>(project).is_none() && !data_snapshot::is_deployed(view, project)
}

/// Stops listing a deleted anonymous volume of a global service.
fn forget_per_node_volume(tx: &mut Transaction, volume: &str) -> Result<(), store::Error> {
    let is_deleted = |one: &DataUse| one.location == volume;
    let listing = tx.projects().find_map(|(project, record)| {
        let record = record.data?;
        record.per_node_uses.iter().any(is_deleted).then_some((project, record))
    });
    let Some((project, mut record)) = listing else { return Ok(()) };

    record.per_node_uses.retain(|one| !is_deleted(one));
    tx.put_project_data(&project, Some(&record))?;

    if is_removed(tx, &project) {
        store_remains(tx, &project, &Running::new())?;
    }
    Ok(())
}

/// Stops listing a deleted volume as left behind.
fn forget_left_volume(tx: &mut Transaction, volume: &str) -> Result<(), store::Error> {
    let is_deleted =
        |left: &DataUse| left.location == volume && of_volume(tx, volume).next().is_none();

    let mut changed = Vec::new();
    for (project, record) in tx.projects() {
        let mut record = record.data.unwrap_or_default();

        if record.left_uses.iter().any(is_deleted) && changed.len() < SHARERS_MAX {
            record.left_uses.retain(|left| !is_deleted(left));
            changed.push((project, record));
        }
    }
    changed.iter().try_for_each(|(project, record)| tx.put_project_data(project, Some(record)))
}

fn store_remains(
    tx: &mut Transaction,
    project: &str,
    running: &Running,
) -> Result<(), store::Error> {
    match record_after_removal(running, &data_snapshot::take(tx, project)) {
        Some(record) => store_or_warn(tx, project, &record).map(drop),
        None => tx.put_project_data(project, None),
    }
}
