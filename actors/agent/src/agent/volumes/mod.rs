//! Publishes and unpublishes the cluster volumes of this node while a session is open, and makes
//! tasks wait for them. A removed node unpublishes all.

mod logic;
#[cfg(test)]
mod tests;
pub(super) mod traits;

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use actix::{Handler, Message};
use actors_runtime::csi::{CALLING_VOLUMES_MAX, PLUGIN_BACKOFF, PluginError};
use futures_util::{
    StreamExt,
    future::{LocalBoxFuture, join_all},
    stream::FuturesUnordered,
};
use protocol::{
    csi,
    wire::{self, update_volume_status_request::VolumeStatusUpdate},
};
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};

use self::{
    logic::{VolumeStep, VolumeTable},
    traits::NodeStorage,
};
use super::{
    Agent, AgentContext,
    traits::{ExecutorError, Manager},
};

/// How long a task waits for its volumes before its status says so.
const QUIET_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a removed node tries to unpublish its volumes.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster volumes of this node. Clones share them.
#[derive(Clone, Default)]
pub(super) struct AssignedVolumes(Rc<watch::Sender<VolumeTable>>);

impl AssignedVolumes {
    /// Applies the volumes of an assignment message. No task starts with one that it removes.
    pub(super) fn apply(&self, message: &wire::AssignmentsMessage) {
        self.0.send_modify(|table| table.apply(message));
    }

    /// Runs an operation of a task once its volumes are published. If they are not after a while,
    /// fails with what the task waits for.
    pub(super) fn when_published(
        &self,
        task: &wire::Task,
        operation: impl FnOnce() -> LocalBoxFuture<'static, Result<(), ExecutorError>> + 'static,
    ) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        if task.volumes.is_empty() {
            return operation();
        }
        let (mut table, attachments) = (self.0.subscribe(), task.volumes.clone());
        Box::pin(async move {
            let published = table.wait_for(|table| table.awaited(&attachments).is_none());
            timeout(QUIET_WAIT_TIMEOUT, published).await.ok();
            let awaited = table.borrow().awaited(&attachments);
            match awaited {
                Some(reason) => Err(ExecutorError::Temporary(reason)),
                None => operation().await,
            }
        })
    }
}

/// Asks whether a task of this node may still use the volume with this ID.
#[derive(Message)]
#[rtype(result = "bool")]
struct IsVolumeUsed(String);

impl Handler<IsVolumeUsed> for Agent {
    type Result = bool;

    fn handle(&mut self, IsVolumeUsed(volume): IsVolumeUsed, _: &mut Self::Context) -> bool {
        self.task_table.unfinished().any(|task| logic::is_user(task, &volume))
    }
}

/// Runs the steps of volumes in one session. The next session repeats those that it interrupts.
pub(super) struct VolumePublisher {
    pub(super) shared: Rc<AgentContext>,
    pub(super) storage: Rc<dyn NodeStorage>,
    pub(super) manager: Arc<dyn Manager>,
    pub(super) session_id: String,
}

impl VolumePublisher {
    /// Never returns. A volume has one step in progress at most.
    pub(super) async fn run(self) {
        let table = &self.shared.volumes.0;
        match self.storage.recorded() {
            Ok(recorded) => table.send_modify(|table| table.restore(recorded)),
            Err(error) => tracing::warn!(%error, "records of cluster volumes are unreadable"),
        }
        let calls = Semaphore::new(CALLING_VOLUMES_MAX);
        let (mut busy, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        let mut changes = table.subscribe();
        loop {
            for step in changes.borrow_and_update().steps() {
                if busy.insert(step.volume.id.clone()) {
                    running.push(self.persist(step.clone(), &calls));
                }
            }
            tokio::select! {
                biased;
                Some(id) = running.next() => drop(busy.remove(&id)),
                _ = changes.changed() => {}
            }
        }
    }

    /// Repeats a step until it succeeds, is refused or another one replaces it. Returns the ID of its
    /// volume.
    async fn persist(&self, step: VolumeStep, calls: &Semaphore) -> String {
        let table = &self.shared.volumes.0;
        let mut failures = 0_u32;
        loop {
            let permit = calls.acquire().await;
            if !table.borrow().is_current(&step) {
                break;
            }
            let volume = &step.volume;
            let result = if step.is_wanted {
                self.publish(volume).await
            } else {
                self.release(volume).await
            };
            drop(permit);
            table.send_modify(|table| table.finish(&step, result.clone()));
            let error = match result {
                Ok(()) => break,
                Err(PluginError::Refused(error)) => {
                    tracing::warn!(volume_id = volume.id, error, "CSI call refused, not retrying");
                    break;
                }
                Err(PluginError::Temporary(error)) => error,
            };
            failures = failures.saturating_add(1);
            if failures == 1 {
                tracing::warn!(volume_id = volume.id, error, "volume operation failed, retrying");
            }
            let mut changes = table.subscribe();
            let replaced = changes.wait_for(|table| !table.is_current(&step));
            tokio::select! {
                biased;
                _ = replaced => {}
                () = sleep(PLUGIN_BACKOFF.delay(failures)) => {}
            }
        }
        step.volume.id
    }

    async fn publish(&self, volume: &wire::VolumeAssignment) -> Result<(), PluginError> {
        let secrets = csi::secrets(&volume.secrets, |id| self.shared.payloads.secret("", id));
        let secrets = secrets.map_err(|error| PluginError::Temporary(error.to_string()))?;
        self.storage.publish(volume.clone(), secrets).await
    }

    /// Unpublishes a volume and reports that. The leader counts a task that it has rejected or
    /// deleted as ended, but its process may still write.
    async fn release(&self, volume: &wire::VolumeAssignment) -> Result<(), PluginError> {
        let is_used = self.shared.peers().agent.send(IsVolumeUsed(volume.id.clone())).await;
        if is_used.unwrap_or(true) {
            let reason = "an earlier task with the volume has not stopped yet";
            return Err(PluginError::Temporary(reason.to_owned()));
        }
        self.storage.unpublish(volume.clone()).await?;
        let updates = vec![VolumeStatusUpdate { id: volume.id.clone(), unpublished: true }];
        let request =
            wire::UpdateVolumeStatusRequest { session_id: self.session_id.clone(), updates };
        let reported = self.manager.update_volume_status(request).await;
        reported.map_err(|error| PluginError::Temporary(error.to_string()))
    }
}

/// Unpublishes the volumes of a removed node, which has no tasks and no session any more. Logs and
/// returns the paths of those that remain.
pub(super) async fn unpublish_all(storage: Option<Rc<dyn NodeStorage>>) -> Vec<String> {
    let Some(storage) = storage.as_deref() else { return Vec::new() };
    let recorded = storage.recorded().unwrap_or_else(|error| {
        tracing::warn!(%error, "records of cluster volumes are unreadable");
        Vec::new()
    });
    let calls = &Semaphore::new(CALLING_VOLUMES_MAX);
    let remaining = recorded.iter().map(|volume| async move {
        let mut error = "its CSI plugin has not answered".to_owned();
        let attempts = async {
            for failures in 1..=u32::MAX {
                let permit = calls.acquire().await;
                let Err(failure) = storage.unpublish(volume.clone()).await else { return true };
                drop(permit);
                error = failure.to_string();
                if matches!(failure, PluginError::Refused(_)) {
                    break;
                }
                sleep(PLUGIN_BACKOFF.delay(failures)).await;
            }
            false
        };
        if timeout(REMOVAL_TIMEOUT, attempts).await == Ok(true) {
            return None;
        }
        let path = storage.path(volume);
        tracing::warn!(volume_id = volume.id, path, error, "cluster volume may still be mounted");
        Some(path)
    });
    join_all(remaining).await.into_iter().flatten().collect()
}
