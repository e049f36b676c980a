//! Streams the output of a task. A log that is followed costs nothing until the task writes or ends.

mod reader;
#[cfg(test)]
mod tests;
mod writes;

use std::{future::pending, io, rc::Rc, time::Duration};

use actors_agent::agent::traits::{ExecutorError, LogLine, LogOptions};
use futures_util::{
    StreamExt, TryStreamExt,
    future::LocalBoxFuture,
    stream::{self, LocalBoxStream},
};
use node_os::blocking::spawn_blocking;
use node_shim::TaskDirectory;
use prost_types::Timestamp;
use tokio::{sync::watch, time::sleep};

use self::{
    reader::{OutputPart, OutputReader, is_rotated},
    writes::FolderWrites,
};
use super::{Shared, unable};

pub(super) use self::writes::OutputWrites;

/// How often a log is read whose folder cannot be watched, because the limits of inotify are reached.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The output of one task, whether or not it runs.
pub(super) struct TaskLogs {
    directory: TaskDirectory,
    shared: Rc<Shared>,
    /// Changes when an operation of the task has ended. Its folder may exist then, or its shim be gone.
    operations: watch::Sender<()>,
}

impl TaskLogs {
    pub(super) fn new(directory: TaskDirectory, shared: Rc<Shared>) -> Self {
        Self { directory, shared, operations: watch::Sender::default() }
    }

    /// Runs an operation of the task, and then wakes the readers that follow its log.
    pub(super) fn wake_after<T: 'static>(
        &self,
        operation: impl Future<Output = T> + 'static,
    ) -> LocalBoxFuture<'static, T> {
        let operations = self.operations.clone();
        Box::pin(async move {
            let result = operation.await;
            operations.send_replace(());
            result
        })
    }

    /// Returns the time up to which lines are gone: that of the last line if all are, or else that of the first line that a
    /// rotation has left.
    pub(super) fn loss(&self) -> LocalBoxFuture<'static, Option<Timestamp>> {
        let directory = self.directory.clone();
        let mut lines = self.read(LogOptions::everything());

        Box::pin(async move {
            let examine = move || (directory.deleted_output_end(), is_rotated(&directory.output()));
            match spawn_blocking(examine).await.ok()? {
                (Some(end), _) => Some(end.into()),
                (None, true) => Some(lines.next().await?.ok()?.time),
                (None, false) => None,
            }
        })
    }

    /// Streams the kept lines in their order.
    pub(super) fn read(
        &self,
        options: LogOptions,
    ) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        let reader = OutputReader::new(self.directory.clone(), options);
        let changes = OutputChanges {
            directory: self.directory.clone(),
            shared: self.shared.clone(),
            operations: self.operations.subscribe(),
            writes: None,
        };
        let parts = stream::try_unfold((reader, changes), |(reader, mut changes)| async move {
            let part = next_lines(reader, &mut changes).await?;
            Ok::<_, ExecutorError>(part.map(|(lines, reader)| (lines, (reader, changes))))
        });
        let lines = |part: Vec<LogLine>| stream::iter(part.into_iter().map(Ok::<_, ExecutorError>));
        parts.map_ok(lines).try_flatten().boxed_local()
    }
}

/// Waits for the next lines. Returns `None` at the end of the output.
async fn next_lines(
    mut reader: OutputReader,
    changes: &mut OutputChanges,
) -> Result<Option<(Vec<LogLine>, OutputReader)>, ExecutorError> {
    loop {
        let permit = changes.shared.files.work().await;
        let read = spawn_blocking(move || {
            let part = reader.next_part();
            drop(permit);
            (part, reader)
        });
        let ended = read.await.map_err(|error| ExecutorError::Temporary(error.to_string()));
        let (part, returned) = ended?;
        reader = returned;
        match part.map_err(|error| unable(&error))? {
            OutputPart::Lines(lines) => return Ok(Some((lines, reader))),
            OutputPart::Awaited => changes.next().await,
            OutputPart::End => return Ok(None),
        }
    }
}

/// What wakes one reader.
struct OutputChanges {
    directory: TaskDirectory,
    shared: Rc<Shared>,
    operations: watch::Receiver<()>,
    /// None until the reader has had to wait, and while the folder does not exist.
    writes: Option<FolderWrites>,
}

impl OutputChanges {
    /// Waits until the output may have grown or ended since the last call.
    async fn next(&mut self) {
        let Some(writes) = &mut self.writes else {
            match self.shared.writes.watch(self.directory.output()).await {
                // The task may have written before the watch began, so the caller reads again.
                Ok(writes) => self.writes = Some(writes),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    next_operation(&mut self.operations).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "task output cannot be watched, polling");
                    sleep(POLL_INTERVAL).await;
                }
            }
            return;
        };
        let is_watched = tokio::select! {
            biased;
            is_watched = writes.next() => is_watched,
            () = next_operation(&mut self.operations) => true,
        };
        if !is_watched {
            self.writes = None;
        }
    }
}

/// Waits for the end of an operation. None follows once the controller was dropped.
async fn next_operation(operations: &mut watch::Receiver<()>) {
    if operations.changed().await.is_err() {
        pending::<()>().await;
    }
}
