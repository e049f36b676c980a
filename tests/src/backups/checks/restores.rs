//! Checks that a restore ends, brings the rows of its snapshot to the right node, and takes effect once (`restores`).

use std::{collections::BTreeMap, time::Duration};

use protocol::swarm::{RestoreJob, RestoreSource, RestoreStep, restore_step::Outcome};
use tokio::time::Instant;

use super::{Moment, PendingVolume, home};
use crate::backups::{application::GROUPS, calm::Trouble, restic::NodeEventKind};

/// How long a job may take without faults, behind all others.
const JOB_TIME_MAX: Duration = Duration::from_secs(150);

/// How long a worker needs after its fault to be ready again.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct RestoreChecker {
    /// When each open job was first seen, by its ID.
    open_jobs: BTreeMap<String, Instant>,
    /// The last one of each volume.
    replacements: BTreeMap<String, Replacement>,
}

struct Replacement {
    job_id: String,
    node: &'static str,
    /// Whether a task has opened the volume since.
    is_used: bool,
}

impl RestoreChecker {
    pub(super) fn look(&mut self, moment: &Moment<'_>, pending: &[PendingVolume]) {
        for event in moment.events {
            if let NodeEventKind::Replaced { volume, snapshot_id } = &event.kind {
                let is_meant = |one: &&PendingVolume| {
                    one.name == *volume && one.source.snapshot_id == *snapshot_id
                };
                let Some(step) = pending.iter().find(is_meant) else {
                    panic!("restores: {volume} is replaced without a pending step");
                };
                self.check_replacement(moment, event.node, step);
            }
        }

        for (volume, replacement) in &mut self.replacements {
            replacement.is_used |= moment.world.disk(replacement.node).is_open(volume);
        }

        check_groups_in_use(moment);
        for job in moment.view.all_states::<RestoreJob>() {
            self.check_job(moment, &job);
        }
    }

    fn check_replacement(&mut self, moment: &Moment<'_>, node: &'static str, step: &PendingVolume) {
        let PendingVolume { job_id, name, .. } = step;
        assert!(
            !moment.world.disk(node).is_open(name),
            "restores: {name} is replaced while in use"
        );

        let bound = home(moment.view, name).unwrap_or_default();
        assert!(
            bound == node || moment.lost_nodes.contains(bound.as_str()),
            "restores: {name} is restored on {node}, although {bound} is not lost"
        );

        let replacement = Replacement { job_id: job_id.clone(), node, is_used: false };
        let earlier = self.replacements.insert(name.clone(), replacement);
        assert!(
            !earlier.is_some_and(|earlier| earlier.job_id == *job_id && earlier.is_used),
            "restores: one restore replaces {name} again, after its task has written to it"
        );
    }

    fn check_job(&mut self, moment: &Moment<'_>, job: &RestoreJob) {
        let began = *self.open_jobs.entry(job.id.clone()).or_insert_with(Instant::now);
        if job.is_open() {
            assert!(moment.calm.time(began) < JOB_TIME_MAX, "restores: no end of {job:?}");
        } else {
            self.open_jobs.remove(&job.id);
        }

        let earlier = moment.earlier_view.state::<RestoreJob>(&job.id).unwrap_or_default();
        for (before, step) in earlier.steps.iter().zip(&job.steps) {
            if before.outcome() == Outcome::Pending {
                check_outcome(moment, step, began);
            }
        }
    }
}

/// Checks a step that was pending at the last moment.
fn check_outcome(moment: &Moment<'_>, step: &RestoreStep, job_began: Instant) {
    match step.outcome() {
        Outcome::Pending => {}
        Outcome::Failed => {
            let since = job_began - RECOVERY_TIME;
            let is_excuse = |trouble| !matches!(trouble, Trouble::Leader | Trouble::Marker);

            assert!(
                moment.calm.time_without(is_excuse, since) < since.elapsed(),
                "restores: a step fails, although only leaders had faults: {}",
                step.message
            );
        }
        Outcome::Restored | Outcome::Kept => {
            let volumes = step.group.iter().flat_map(|group| &group.volumes);

            for (volume, source) in volumes.zip(&step.sources) {
                check_rows(moment, &volume.name, source);
            }
        }
    }
}

/// Checks that the bound copy of a restored volume begins with the rows of its snapshot.
fn check_rows(moment: &Moment<'_>, volume: &str, source: &RestoreSource) {
    let saved = moment.destination.snapshot(&source.repository, &source.snapshot_id);
    let saved = saved.expect("retention: a restore has just read the snapshot");

    let node = home(moment.view, volume).unwrap_or_default();
    let rows = moment.world.disk(&node).volumes.borrow().get(volume).cloned().unwrap_or_default();
    assert!(
        rows.starts_with(&saved.volumes[&source.path]),
        "restores: {volume} on {node} lacks the rows of its snapshot"
    );
}

/// No task may run while only some of its volumes are restored.
fn check_groups_in_use(moment: &Moment<'_>) {
    for node in moment.world.workers() {
        let disk = moment.world.disk(node);
        let on_disk = disk.volumes.borrow();

        for group in GROUPS.iter().filter(|group| disk.is_open(group.first())) {
            let is_like_first = |volume: &&str| on_disk.get(*volume) == on_disk.get(group.first());
            assert!(
                group.volumes.iter().all(is_like_first),
                "restores: a task on {node} runs with {:?} from different instants",
                group.volumes
            );
        }
    }
}
