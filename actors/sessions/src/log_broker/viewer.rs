//! Keeps the output of attached runs from viewers. That output is data for the client of the run, such as a dump.

use std::mem;

use actors_state::store::View;
use protocol::wire::{ContainerSpec, LogMessage, SubscribeLogsMessage};

const HIDDEN_OUTPUT: &str = "the role viewer cannot read the output of an attached run";

/// Filters the lines of one subscription.
#[derive(Default)]
pub(super) struct ViewerFilter {
    has_warned: bool,
}

impl ViewerFilter {
    /// Removes the lines that a viewer may not read, and says so once.
    pub(super) fn apply(&mut self, message: &mut SubscribeLogsMessage, view: &View) {
        let mut has_hidden_run = false;
        message.messages.retain(|line| {
            // A node keeps no output of an attached run.
            if line.context.as_ref().is_some_and(|context| !context.removed_task_name.is_empty()) {
                return true;
            }

            let Some(container) = container_of(line, view) else { return false };
            let is_attached = container.run_streams().is_some();
            has_hidden_run |= is_attached;
            !is_attached
        });

        if has_hidden_run && !mem::replace(&mut self.has_warned, true) {
            message.warnings.push(HIDDEN_OUTPUT.to_owned());
        }
    }
}

/// Returns what has written a line. The last lines of a task can arrive after its removal, and its service then decides.
/// Returns `None` if both are gone, as after `run --rm`.
fn container_of<'v>(line: &LogMessage, view: &'v View) -> Option<&'v ContainerSpec> {
    let context = line.context.as_ref()?;

    match view.task(&context.task_id.as_str().into()) {
        Some(task) => task.spec.container(),
        None => view.service(&context.service_id.as_str().into())?.spec.container(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use actors_state::store::Transaction;
    use protocol::{
        objects::Task,
        swarm::RunStreams,
        wire::{self, LogContext, task_spec::Runtime},
    };

    use super::*;

    fn line_of(task_id: &str) -> LogMessage {
        let context = LogContext { task_id: task_id.to_owned(), ..Default::default() };
        LogMessage { context: Some(context), ..Default::default() }
    }

    #[test]
    fn kept_line_is_shown_although_its_service_is_gone() {
        let mut line = line_of("removed");
        line.context.get_or_insert_default().removed_task_name = "web.1".into();
        let mut message = SubscribeLogsMessage { messages: vec![line], warnings: Vec::new() };

        ViewerFilter::default().apply(&mut message, &View::default());

        assert_eq!(message.messages.len(), 1);
    }

    #[test]
    fn lines_of_attached_runs_and_of_unknown_tasks_are_hidden() {
        let mut attached = ContainerSpec::default();
        attached.set_run_streams(RunStreams::default());
        let mut view = Transaction::begin(&View::default());
        for (id, container) in [("web", ContainerSpec::default()), ("dump", attached)] {
            let runtime = Some(Runtime::Container(container));
            let spec = Arc::new(wire::TaskSpec { runtime, ..Default::default() });
            view.create(Task { id: id.into(), spec, ..Task::default() }).unwrap();
        }
        let mut filter = ViewerFilter::default();

        for warnings in [vec![HIDDEN_OUTPUT], Vec::new()] {
            let messages = ["dump", "web", "removed"].map(line_of).into();
            let mut message = SubscribeLogsMessage { messages, warnings: Vec::new() };

            filter.apply(&mut message, &view);

            assert_eq!(message.messages, [line_of("web")]);
            assert_eq!(message.warnings, warnings);
        }
    }
}
