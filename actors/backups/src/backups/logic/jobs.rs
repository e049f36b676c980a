//! Reads and writes the stored restore jobs.

use std::collections::BTreeSet;

use actors_control::control::Error;
use actors_state::store::{Transaction, View};
use protocol::{
    backups::DAY,
    swarm::{BackupSnapshot, RestoreJob, RestoreStep, SavedGroup, restore_step::Outcome},
    wire::node_status::State,
};

use super::{records, refused};

/// How long an ended job is kept, for operators whose client was lost.
const RETENTION_TIME: i64 = DAY;

/// Returns the jobs with pending steps, the oldest first.
pub fn open(view: &View) -> Vec<RestoreJob> {
    let mut jobs = Vec::from_iter(view.all_states::<RestoreJob>().filter(RestoreJob::is_open));
    jobs.sort_by_key(|job| job.began_at);
    jobs
}

/// Returns the IDs of the jobs to delete.
pub fn expired(view: &View, now: i64) -> Vec<String> {
    let ended = view.all_states::<RestoreJob>().filter(|job| !job.is_open());
    ended.filter(|job| now - job.began_at > RETENTION_TIME).map(|job| job.id).collect()
}

/// Returns the repositories that the pending steps of some jobs read.
pub fn repositories(jobs: &[RestoreJob]) -> BTreeSet<String> {
    let sources = jobs.iter().flat_map(pending_steps).flat_map(|step| &step.sources);
    sources.map(|source| source.repository.clone()).collect()
}

fn pending_steps(job: &RestoreJob) -> impl Iterator<Item = &RestoreStep> {
    job.steps.iter().filter(|step| step.outcome() == Outcome::Pending)
}

/// Returns the ID of the node that the next step of a job is meant for. If the leader has yet to select one, that is the
/// node which has had the data.
pub fn next_node(job: &RestoreJob) -> Option<&str> {
    let step = pending_steps(job).next()?;

    if step.node_id.is_empty() { Some(&step.group.as_ref()?.node_id) } else { Some(&step.node_id) }
}

fn names_of(step: &RestoreStep) -> Vec<String> {
    step.group.as_ref().map(SavedGroup::names).unwrap_or_default()
}

/// Whether each of the `steps` is among the `others`, with the same snapshots and the same volumes. Their nodes do not
/// count, because a successor joins only after the user has confirmed the plan.
fn are_among(steps: &[RestoreStep], others: &[RestoreStep]) -> bool {
    steps.iter().all(|step| {
        others
            .iter()
            .any(|other| other.sources == step.sources && names_of(other) == names_of(step))
    })
}

/// Whether two lists of steps restore the same snapshots into the same volumes.
pub fn are_alike(first: &[RestoreStep], second: &[RestoreStep]) -> bool {
    first.len() == second.len() && are_among(first, second)
}

/// Returns the open job that has all of these steps.
pub fn find_open(view: &View, steps: &[RestoreStep]) -> Option<RestoreJob> {
    open(view).into_iter().find(|job| !steps.is_empty() && are_among(steps, &job.steps))
}

/// Fails if the node whose data a job takes elsewhere is ready again. That node has newer data.
pub fn check_node_is_lost(view: &View, job: &RestoreJob) -> Result<(), Error> {
    if job.lost_node_id.is_empty() {
        return Ok(());
    }

    let lost = view.node(&job.lost_node_id.as_str().into());
    if lost.is_some_and(|node| node.status.state() == State::Ready) {
        let name = view.node_name(&job.lost_node_id);
        return Err(refused(format!("node {name} has returned, and keeps that data")));
    }
    Ok(())
}

/// Stores a new job. If an open job restores the same snapshots into the same places, it is returned instead.
pub fn start(tx: &mut Transaction, job: RestoreJob) -> Result<RestoreJob, Error> {
    if let Some(earlier) = find_open(tx, &job.steps) {
        return Ok(earlier);
    }

    let pending = BTreeSet::from_iter(open(tx).iter().flat_map(pending_steps).flat_map(names_of));
    let is_taken = |step: &&RestoreStep| names_of(step).iter().any(|name| pending.contains(name));
    if let Some(label) = job.steps.iter().find(is_taken).map(RestoreStep::label) {
        return Err(refused(format!(
            "another restore of {label} is in progress: wait for its end"
        )));
    }

    // From now on, no run of these sets deletes a snapshot.
    for source in job.steps.iter().flat_map(|step| &step.sources) {
        let key = records::snapshot_key(&source.repository, &source.snapshot_id);
        if tx.state_version::<BackupSnapshot>(&key).is_none() {
            return Err(refused("a snapshot has just expired: try again"));
        }
    }

    tx.put_state(&job.id, &job)?;
    Ok(job)
}

/// Changes a job, unless it is removed.
pub fn edit(
    tx: &mut Transaction,
    id: &str,
    change: impl FnOnce(&mut RestoreJob),
) -> Result<(), Error> {
    let Some(mut job) = tx.state::<RestoreJob>(id) else { return Ok(()) };

    change(&mut job);
    Ok(tx.put_state(id, &job)?)
}

/// Records the outcome of a step. Fails if it has one already, so that no step takes effect twice.
pub fn finish_step(
    tx: &mut Transaction,
    id: &str,
    position: usize,
    finished: RestoreStep,
) -> Result<(), Error> {
    let job = tx.state::<RestoreJob>(id).unwrap_or_default();
    if job.steps.get(position).is_none_or(|step| step.outcome() != Outcome::Pending) {
        return Err(refused("this step of the restore has ended already"));
    }

    edit(tx, id, |job| {
        job.steps[position] = finished;
        job.activity.clear();
    })
}

/// Returns the node to which an earlier step has taken data of the same node, so that such data stays together.
pub fn preferred_node(job: &RestoreJob, step: &RestoreStep) -> String {
    let node_of = |step: &RestoreStep| step.group.as_ref().map(|group| group.node_id.clone());
    let mut restored = job.steps.iter().filter(|other| other.outcome() == Outcome::Restored);

    restored
        .find(|other| node_of(other) == node_of(step))
        .map(|other| other.node_id.clone())
        .unwrap_or_default()
}

/// Returns the group of a step, with the names of the paths of projects in the whole job.
pub fn group_of(job: &RestoreJob, step: &RestoreStep) -> SavedGroup {
    let volumes = job.steps.iter().flat_map(|step| &step.group).flat_map(|group| &group.volumes);
    let paths = volumes.filter(|volume| volume.project_path().is_some());

    SavedGroup {
        paths_of_backup: paths.map(|volume| volume.name.clone()).collect(),
        ..step.group.clone().unwrap_or_default()
    }
}
