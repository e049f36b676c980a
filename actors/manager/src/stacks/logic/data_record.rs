//! Stores the record of a project's data. Only Compose projects have one.

use actors_state::store::{self, Transaction, View};
use prost::Message;
use protocol::{
    swarm::{ProjectData, Stack},
    wire::ServiceSpec,
    writers::COMPOSE_LABEL,
};
use rollout::{
    plan::data::{record_after_removal, review_data},
    planner::Running,
};

use super::{chores, data_snapshot, observe};
use crate::control::Error;

/// The largest encoded record. That is room for about 2,000 mounts.
const RECORD_BYTES_MAX: usize = 256 << 10;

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
    view.state_version::<ProjectData>(stack).is_some()
        || specs.any(|spec| spec.label(COMPOSE_LABEL).is_some())
}

pub(super) fn check_limits(view: &View, project: &str, record: &ProjectData) -> Result<(), Error> {
    let is_new = view.state_version::<ProjectData>(project).is_none();
    let is_one_too_many = is_new && view.states::<ProjectData>("").count() >= PROJECTS_MAX;
    if record.encoded_len() <= RECORD_BYTES_MAX && !is_one_too_many {
        return Ok(());
    }

    Err(Error::invalid(format!(
        "managers remember {} KiB of mounts for each of {PROJECTS_MAX} projects: split the \
         project, or delete unused volumes",
        RECORD_BYTES_MAX >> 10
    )))
}

/// Writes a record if it has changed. One that has outgrown its limit stays as it was.
pub(super) fn store(
    tx: &mut Transaction,
    project: &str,
    record: &ProjectData,
) -> Result<(), store::Error> {
    if tx.state(project).as_ref() == Some(record) || record.encoded_len() > RECORD_BYTES_MAX {
        return Ok(());
    }
    tx.put_state(project, record)
}

/// Adds the volumes of images after a rollout has completed, and names the data that new images have left.
pub(super) fn review(tx: &mut Transaction, stack: &mut Stack) -> Result<(), store::Error> {
    if tx.state_version::<ProjectData>(&stack.name).is_none() {
        return Ok(());
    }

    let plan =
        review_data(&observe::running(tx, &stack.name), &data_snapshot::take(tx, &stack.name));
    chores::add_findings(stack, plan.findings);
    store(tx, &stack.name, &plan.record)
}

/// Records where the services of a project leave their data, before they are removed.
pub(super) fn note_removal(tx: &mut Transaction, project: &str) -> Result<(), store::Error> {
    let running = observe::running(tx, project);
    if !is_kept(tx, project, running.values().filter_map(|service| service.spec.as_ref())) {
        return Ok(());
    }
    store_remains(tx, project, &running)
}

/// Drops a deleted volume from the records of removed projects, so that those of previews do not pile up.
pub(crate) fn note_deleted_volume(tx: &mut Transaction, volume: &str) -> Result<(), store::Error> {
    let is_concerned = |project: &&str| {
        let record = tx.state(project).unwrap_or_default();
        let has_volume = data_snapshot::volumes_in(&record).any(|own| own == volume);
        has_volume
            && tx.state_version::<Stack>(project).is_none()
            && !data_snapshot::is_deployed(tx, project)
    };

    let projects = tx.states::<ProjectData>("").map(|(project, _)| project).filter(is_concerned);
    for project in Vec::from_iter(projects.take(SHARERS_MAX).map(str::to_owned)) {
        store_remains(tx, &project, &Running::new())?;
    }
    Ok(())
}

fn store_remains(
    tx: &mut Transaction,
    project: &str,
    running: &Running,
) -> Result<(), store::Error> {
    match record_after_removal(running, &data_snapshot::take(tx, project)) {
        Some(record) => store(tx, project, &record),
        None => tx.remove_state::<ProjectData>(project),
    }
}
