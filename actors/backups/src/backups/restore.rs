//! Carries out one step of a restore job.

use std::{sync::Arc, time::Duration};

use actors_local_volumes::local_volumes::{SnapshotProgress, SnapshotRestore, SourceAccess};
use actors_state::{reconciler::wait_until_committed, store::Transaction};
use protocol::swarm::{
    BackupKeys, GroupPlacement, RestoreGroupRequest, RestoreGroupResponse, RestoreJob,
    RestoreSource, RestoreStep, SnapshotSource, restore_step::Outcome,
};
use tokio::time::{Instant, sleep};

use super::{
    context::{BackupContext, Error, repository_of},
    logic::{jobs, refused},
};

/// How long a step waits for an obstacle to pass before it changes anything. The nodes need some seconds to find a new leader,
/// and the hold of a cancelled backup takes a moment to end.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(20);
const OBSTACLE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// A pending step of a job.
struct Step {
    context: BackupContext,
    keys: BackupKeys,
    job: RestoreJob,
    position: usize,
    planned: RestoreStep,
    request: RestoreGroupRequest,
}

/// Carries out the next step of a job. Fails only if its outcome cannot be recorded.
pub(super) async fn take_step(
    context: BackupContext,
    keys: BackupKeys,
    job_id: String,
) -> Result<(), Error> {
    // An earlier incarnation may have finished this very step, and tasks may have written since.
    wait_until_committed(&context.store).await;

    let job = context.store.view().state::<RestoreJob>(&job_id).unwrap_or_default();
    let Some(position) = job.steps.iter().position(|step| step.outcome() == Outcome::Pending)
    else {
        return Ok(());
    };

    let planned = job.steps[position].clone();
    let group = jobs::group_of(&job, &planned);
    let label = planned.label();
    let request = RestoreGroupRequest {
        node_id: planned.node_id.clone(),
        name: group.names().into_iter().next().unwrap_or_default(),
        group: Some(group),
        preferred_node_id: jobs::preferred_node(&job, &planned),
        replace: job.replaces,
        part: None,
    };
    let step = Step { context, keys, job, position, planned, request };

    let progress = Arc::new(SnapshotProgress::default());
    let id = step.job.id.clone();
    let record = move |tx: &mut Transaction, activity| {
        jobs::edit(tx, &id, |job| {
            // The work goes on for a moment after it has recorded its outcome.
            if job.steps[position].outcome() == Outcome::Pending {
                job.activity = activity;
            }
        })
    };
    let activity = format!("restoring {label}");

    match step.context.with_progress(&activity, &progress, record, step.restore(&progress)).await {
        Ok(()) => Ok(()),
        Err(error) => {
            step.finish(Outcome::Failed, format!("cannot restore {label}: {error}")).await
        }
    }
}

impl Step {
    async fn restore(&self, progress: &Arc<SnapshotProgress>) -> Result<(), Error> {
        let placement = self.place().await?;
        jobs::check_node_is_lost(&self.context.store.view(), &self.job)?;

        let subject = format!("{} on {}", self.planned.label(), placement.node_name);
        if placement.has_begun_anew {
            return Err(refused(format!(
                "its service has `sticky: prefer`, and has started with new data on {}: `swarmctl restore` \
                 goes back to the backup, and deletes nothing",
                placement.node_name
            )));
        }
        if placement.is_present {
            return self.finish(Outcome::Kept, format!("kept {subject}, which has its data")).await;
        }

        let sources = self.planned.sources.iter().map(|source| self.access_to(source)).collect();
        let snapshots = SnapshotRestore { sources, progress: progress.clone() };
        let request =
            RestoreGroupRequest { preferred_node_id: placement.node_id, ..self.request.clone() };

        let id = self.job.id.clone();
        let position = self.position;
        let planned = self.planned.clone();
        let record = move |tx: &mut Transaction, restored: &RestoreGroupResponse| {
            let RestoreGroupResponse { node_id, warnings, .. } = restored.clone();
            let message = format!("restored {} on {}", planned.label(), tx.node_name(&node_id));
            let finished = RestoreStep {
                outcome: Outcome::Restored.into(),
                node_id,
                message,
                warnings,
                ..planned
            };
            jobs::finish_step(tx, &id, position, finished)
        };
        self.context.volume_calls().restore_snapshots(request, snapshots, record).await.map(drop)
    }

    /// Finds the node that gets the data. That changes nothing, so it is repeated for a while.
    async fn place(&self) -> Result<GroupPlacement, Error> {
        let began = Instant::now();

        loop {
            match self.context.volume_calls().place_free_group(self.request.clone()).await {
                Err(_) if began.elapsed() < OBSTACLE_TIMEOUT => sleep(OBSTACLE_RETRY_DELAY).await,
                outcome => return outcome,
            }
        }
    }

    fn access_to(&self, source: &RestoreSource) -> SourceAccess {
        let RestoreSource { repository, snapshot_id, path, .. } = source.clone();

        SourceAccess {
            source: SnapshotSource {
                password: self.keys.password_of(&repository),
                snapshot_id,
                path,
            },
            server: self.context.server_of(repository_of(&self.keys, &repository)),
        }
    }

    async fn finish(&self, outcome: Outcome, message: String) -> Result<(), Error> {
        let id = self.job.id.clone();
        let position = self.position;
        let finished = RestoreStep { outcome: outcome.into(), message, ..self.planned.clone() };

        self.context.write(move |tx| jobs::finish_step(tx, &id, position, finished)).await
    }
}
