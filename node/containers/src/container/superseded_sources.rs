//! Keeps every task from the folders whose data has moved into volumes.

use std::{fmt::Display, path::Path};

use actors_agent::agent::traits::ExecutorError;
use protocol::{remedy, wire::mount::Type};

use super::TaskContainer;
use crate::mounts::superseded_folders::{SupersededMark, find_mark};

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
                let reason = describe_wait(source, &mark, &self.node.config.node_id);
                return Err(ExecutorError::Temporary(reason));
            }
        }
        Ok(())
    }
}

/// Says why a task waits for a marked `source`. The node does not know whether the data is on its way back.
fn describe_wait(source: &str, mark: &SupersededMark, node: impl Display) -> String {
    // A volume does not return to a path whose original has kept its name.
    let way_to_data = match mark.kept_path {
        Some(_) => "unless it is moving back already, move it back or mount it",
        None => "mount that volume instead",
    };

    format!(
        "waiting for {source}, whose data has moved to volume {}: {way_to_data}; to start with what \
         is left from before the move, run {}",
        mark.volume,
        remedy::use_volume(&mark.volume, node)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_back_is_advised_only_for_a_renamed_original() {
        let marked = SupersededMark::default();
        let kept_path = Some("/shop/pg.moved-1".into());
        let renamed = SupersededMark { kept_path, ..Default::default() };

        assert!(!describe_wait("/shop/pg", &marked, "a").contains("move it back"));
        assert!(describe_wait("/shop/pg", &renamed, "a").contains("move it back"));
    }
}
