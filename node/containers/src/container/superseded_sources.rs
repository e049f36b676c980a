//! Keeps every task from the folders whose data has moved into volumes.

use std::path::Path;

use actors_agent::agent::traits::ExecutorError;
use protocol::{remedy, wire::mount::Type};

use super::TaskContainer;
use crate::mounts::superseded_folders::find_mark;

impl TaskContainer {
    /// Returns a temporary error while a bind mount would show data from before a move, or nothing in its place.
    pub(super) async fn check_superseded_sources(&self) -> Result<(), ExecutorError> {
        let mounts = self.task.container().into_iter().flat_map(|container| &container.mounts);

        for mount in mounts.filter(|mount| mount.r#type() == Type::Bind) {
            let source = &mount.source;
            let unchecked =
                |error| ExecutorError::Temporary(format!("cannot check {source}: {error}"));

            let found = find_mark(self.node.state_folder(), Path::new(source)).await;
            if let Some(mark) = found.map_err(unchecked)? {
                return Err(ExecutorError::Temporary(format!(
                    "waiting for {source}, whose data has moved to volume {volume}: move that back, \
                     or mount it; to start with the files from before the move, run {command}",
                    volume = mark.volume,
                    command = remedy::use_volume(&mark.volume, &self.node.config.node_id)
                )));
            }
        }
        Ok(())
    }
}
