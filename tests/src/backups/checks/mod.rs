//! The checkers of backups. They look at the disks, the destination and the committed state of one cluster. The text of a
//! failure begins with a name from `docs/internals/simulation-checks.md`.

mod access;
mod freshness;
mod interruptions;
mod restores;
mod rows;
mod snapshots;

use std::collections::BTreeSet;

use actors::{
    bindings::{MAIN, binding},
    store::View,
};
use protocol::swarm::{BackupPolicy, RestoreJob, RestoreSource, restore_step::Outcome};

use super::{
    calm::Calm,
    destination::{Access, ClusterName, Destination},
    restic::NodeEvent,
};
use crate::data::DataWorld;

pub(super) use self::rows::FORGED_ROWS;

/// What there is to see after the tasks have written a row.
pub(super) struct Moment<'m> {
    pub(super) cluster: ClusterName,
    pub(super) world: &'m DataWorld,
    pub(super) destination: &'m Destination,
    pub(super) calm: &'m Calm,
    pub(super) policy: &'m BackupPolicy,
    /// The wall clock, in milliseconds.
    pub(super) now: i64,
    /// The newest committed state, now and at the last moment.
    pub(super) view: &'m View,
    pub(super) earlier_view: &'m View,
    /// These two have what has happened since the last moment.
    pub(super) events: &'m [NodeEvent],
    pub(super) accesses: &'m [Access],
    /// How many snapshots and restores the nodes are working on, in any cluster.
    pub(super) transfers: usize,
    /// The nodes that the operator has given up.
    pub(super) lost_nodes: &'m BTreeSet<&'static str>,
}

/// A volume of a pending step of a restore.
struct PendingVolume {
    job_id: String,
    name: String,
    source: RestoreSource,
}

#[derive(Default)]
pub(super) struct BackupCheckers {
    rows: rows::RowHistory,
    snapshots: snapshots::SnapshotChecker,
    interruptions: interruptions::InterruptionChecker,
    restores: restores::RestoreChecker,
    access: access::AccessChecker,
    freshness: freshness::FreshnessChecker,
}

impl BackupCheckers {
    /// Panics with the name of an invariant that does not hold.
    pub(super) fn look(&mut self, moment: &Moment<'_>) {
        // A step can begin or end between two moments.
        let mut pending = pending_volumes(moment.view);
        pending.extend(pending_volumes(moment.earlier_view));

        self.rows.look(moment);
        self.access.look(moment, &pending);
        self.snapshots.look(moment, &self.rows, &pending);
        self.interruptions.look(moment, &pending);
        self.restores.look(moment, &pending);
        self.freshness.look(moment, &pending);
    }
}

impl Moment<'_> {
    fn has_new_view(&self) -> bool {
        self.view.index() != self.earlier_view.index()
    }

    /// Whether a volume is bound to a node, or was so at the last moment.
    fn is_home(&self, node: &str, volume: &str) -> bool {
        [self.view, self.earlier_view]
            .iter()
            .any(|view| home(view, volume).as_deref() == Some(node))
    }
}

/// Returns the node with the bound copy of a volume.
pub(super) fn home(view: &View, volume: &str) -> Option<String> {
    binding(view, volume, MAIN).map(|bound| bound.node_id)
}

fn pending_volumes(view: &View) -> Vec<PendingVolume> {
    let mut pending = Vec::new();

    for job in view.all_states::<RestoreJob>() {
        for step in job.steps.into_iter().filter(|step| step.outcome() == Outcome::Pending) {
            for (volume, source) in
                step.group.unwrap_or_default().volumes.into_iter().zip(step.sources)
            {
                pending.push(PendingVolume { job_id: job.id.clone(), name: volume.name, source });
            }
        }
    }
    pending
}
