//! Which tasks a log subscription selects, and which of their lines.

use protocol::{
    swarm::LogOrigin,
    wire::{LogSelector, LogStream, LogSubscriptionOptions},
};

use crate::agent::traits::LogOptions;

/// Whether a subscription selects a task.
pub(super) fn is_selected(selector: &LogSelector, task: &LogOrigin) -> bool {
    selector.task_ids.contains(&task.task_id)
        || selector.service_ids.contains(&task.service_id)
        || selector.node_ids.contains(&task.node_id)
}

/// Returns what a subscription wants of each task. If it lists no streams, it wants both.
pub(super) fn log_options(options: &LogSubscriptionOptions) -> LogOptions {
    let wants =
        |stream: LogStream| options.streams.is_empty() || options.streams.contains(&stream.into());
    LogOptions {
        stdout: wants(LogStream::Stdout),
        stderr: wants(LogStream::Stderr),
        follow: options.follow,
        // -1 is none of the last lines, -2 is one, and so on.
        tail: (options.tail < 0).then(|| (options.tail + 1).unsigned_abs()),
        since: options.since,
        includes_removed_tasks: false,
    }
}

/// Returns how many of the first lines of each task a subscription leaves out.
pub(super) fn skipped_lines(options: &LogSubscriptionOptions) -> usize {
    usize::try_from(options.tail).unwrap_or_default()
}
