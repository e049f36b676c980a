//! Keeps every task from the folders whose data has moved into volumes.

use std::{fmt::Display, path::Path};

use actors_agent::agent::traits::ExecutorError;
use protocol::{
    remedy,
    wire::{ContainerSpec, Task, mount::Type},
};

use super::TaskContainer;
use crate::mounts::superseded_folders::{SupersededMark, find_mark};

impl TaskContainer {
    /// Returns an error while a bind mount would show data from before a move, or nothing in its place.
    pub(super) async fn check_superseded_sources(&self) -> Result<(), ExecutorError> {
        let mounts = self.task.container().into_iter().flat_map(|container| &container.mounts);

        for mount in mounts.filter(|mount| mount.r#type() == Type::Bind) {
            let source = &mount.source;
            let unchecked =
                |error| ExecutorError::Temporary(format!("cannot check {source}: {error}"));

            let found = find_mark(self.node.state_folder(), Path::new(source)).await;
            if let Some(mark) = found.map_err(unchecked)? {
                return Err(refusal(&self.task, source, &mark, &self.node.config.node_id));
            }
        }
        Ok(())
    }
}

/// Lets the task of a service wait for a marked `source`. A run fails, because its user waits for the result.
fn refusal(task: &Task, source: &str, mark: &SupersededMark, node: impl Display) -> ExecutorError {
    // The job of a run has the labels of its project, but does not belong to it.
    let has_labels = task.container().is_some_and(ContainerSpec::is_labelled_as_compose);
    if !has_labels || task.is_of_project() {
        return ExecutorError::Temporary(describe_wait(source, mark, node));
    }

    let volume = &mark.volume;
    ExecutorError::Failed(format!(
        "{source} is outdated, because its data has moved to volume {volume}: mount that volume \
         instead, as with `--volume {volume}:/data`"
    ))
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
    use protocol::wire::task_spec::Runtime;

    use super::*;

    #[test]
    fn run_of_a_project_fails_where_a_service_waits() {
        let mark = SupersededMark::default();
        let mut task = Task::default();
        assert!(matches!(refusal(&task, "/pg", &mark, "a"), ExecutorError::Temporary(_)));

        let labels = [(protocol::compose_container::ONE_OFF_LABEL.into(), "True".into())].into();
        let container = ContainerSpec { labels, ..Default::default() };
        task.spec.get_or_insert_default().runtime = Some(Runtime::Container(container));

        assert!(matches!(refusal(&task, "/pg", &mark, "a"), ExecutorError::Failed(_)));
    }

    #[test]
    fn move_back_is_advised_only_for_a_renamed_original() {
        let marked = SupersededMark::default();
        let kept_path = Some("/shop/pg.moved-1".into());
        let renamed = SupersededMark { kept_path, ..Default::default() };

        assert!(!describe_wait("/shop/pg", &marked, "a").contains("move it back"));
        assert!(describe_wait("/shop/pg", &renamed, "a").contains("move it back"));
    }
}
