//! What the log of a container still has when the container is removed, and what it has lost before.

use std::path::Path;

use actors_agent::agent::traits::{ExecutorError, FinalOutput};
use futures_util::{StreamExt, TryStreamExt, stream};
use prost_types::Timestamp;
use protocol::wire::TaskState;
use serde_json::Value;

use super::TaskContainer;
use crate::{
    engine::{EngineError, answers::text},
    look_up,
    streams::logs::{to_timestamp, whole_log},
};

impl TaskContainer {
    /// Stops the container, and returns its log. A task that has passed its container on deletes nothing.
    pub(crate) async fn final_output(&self) -> Option<FinalOutput> {
        self.unfinished.finish().await;
        if self.has_successor() || !self.may_exist() {
            return None;
        }

        // The engine may need long. Meanwhile, no task may take the container over.
        self.node.closing_tasks.borrow_mut().insert(self.task.id.clone());
        // As in `remove`, only a container with journals keeps its secrets until it has stopped.
        if !self.may_have_journals() {
            self.delete_payloads().ok();
        }

        match self.stop_and_open_log().await {
            Ok(output) => output,
            Err(_) if self.started_container_id().is_none() => None,
            Err(error) => {
                let lines = stream::iter([Err(error.to_string())]).boxed_local();
                Some(FinalOutput { lines, lost_until: None })
            }
        }
    }

    async fn stop_and_open_log(&self) -> Result<Option<FinalOutput>, ExecutorError> {
        self.stop().await?;
        let Some(id) = self.started_container_id() else { return Ok(None) };

        let Some(container) = self.inspect_for_log(&id).await? else {
            return Ok(Some(FinalOutput {
                lines: stream::empty().boxed_local(),
                lost_until: self.last_seen_running(),
            }));
        };

        let lost_until = self.rotated_until(&id, &container).await;
        let lines = whole_log(&self.node, &id).await?.map_err(|error| error.to_string());
        Ok(Some(FinalOutput { lines: lines.boxed_local(), lost_until }))
    }

    /// Returns the ID of the container that this task owns, if it has started. After a restart of the daemon, only the status of
    /// the task may know that.
    fn started_container_id(&self) -> Option<String> {
        if self.has_successor() {
            return None;
        }

        let has_started =
            *self.observation.has_started.borrow() || self.node.takeovers.contains(&self.task.id);
        match self.container_status() {
            Some(seen) => has_started.then_some(seen.container_id),
            None => {
                let reported = self
                    .task
                    .status
                    .as_ref()
                    .filter(|status| status.state() >= TaskState::Running)?;
                reported
                    .container()
                    .map(|container| container.container_id.clone())
                    .filter(|id| !id.is_empty())
            }
        }
    }

    /// Returns the time up to which lines may be gone, by the rotation of the log, or with the whole container.
    pub(crate) async fn log_loss(&self) -> Option<Timestamp> {
        let id = self.started_container_id()?;

        match self.inspect_for_log(&id).await.ok()? {
            Some(container) => self.rotated_until(&id, &container).await,
            None => self.last_seen_running(),
        }
    }

    async fn inspect_for_log(&self, id: &str) -> Result<Option<Value>, EngineError> {
        look_up(&self.node.engine, &format!("/containers/{id}/json")).await
    }

    fn last_seen_running(&self) -> Option<Timestamp> {
        match &*self.observation.last.borrow() {
            Some(last) => last.finished.max(last.started).map(to_timestamp),
            None => self.task.status.as_ref()?.timestamp,
        }
    }

    /// Returns the time of the first line that is left, if a rotation may have deleted earlier ones.
    async fn rotated_until(&self, id: &str, container: &Value) -> Option<Timestamp> {
        if !has_all_its_files(container) {
            return None;
        }

        let first = whole_log(&self.node, id).await.ok()?.next().await?.ok()?;
        Some(first.time)
    }
}

/// Whether a rotated log has as many files as it may have. No engine says whether it has deleted one.
fn has_all_its_files(container: &Value) -> bool {
    let files_max =
        text(&container["HostConfig"]["LogConfig"]["Config"]["max-file"]).parse::<u32>();
    let Ok(count @ 2..) = files_max else { return false };

    let oldest = format!("{}.{}", text(&container["LogPath"]), count - 1);
    [format!("{oldest}.gz"), oldest]
        .iter()
        .any(|file| Path::new(file).is_absolute() && Path::new(file).exists())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn log_may_have_lost_lines_once_its_oldest_file_exists() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("json.log.1"), "").unwrap();
        let is_full = |files_max: &str| {
            let settings = json!({"LogConfig": {"Config": {"max-file": files_max}}});
            has_all_its_files(
                &json!({"HostConfig": settings, "LogPath": folder.path().join("json.log")}),
            )
        };

        assert!(is_full("2"));
        assert!(!["3", "1", "0", "", "many"].into_iter().any(is_full));
    }
}
