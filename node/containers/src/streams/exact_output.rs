//! Passes on the output of a program in a container completely, at the pace of the client, or fails.
//!
//! An engine buffers a megabyte for a slow reader. Two seconds after the end of the program, it silently discards what
//! has not reached that buffer. So the daemon follows the client's pace only while the engine confirms that the program
//! runs. Otherwise it reads ahead, into a queue with room for the whole rest.

use std::{cell::Cell, collections::VecDeque, convert::Infallible, io::ErrorKind, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use bollard::{container::LogOutput, errors::Error};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use protocol::{
    exec::DATA_BYTES_MAX,
    swarm::{ExecOutput, exec_output::Output},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use crate::engine::{EngineAddress, EngineError};

/// How long an engine waits for the rest of the output after the end of a program.
const DISCARD_DELAY: Duration = Duration::from_secs(2);

/// An engine that has discarded output still delivers its full buffer, which is more than this.
const ENGINE_BUFFER_BYTES: usize = 900_000;

/// How often the engine is asked whether the program runs, while output flows or waits.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// How long a confirmation counts. An engine does not answer while it handles the end of a program.
const READ_AHEAD_DELAY: Duration = Duration::from_millis(700);

/// The size of the queue: more than the buffers and pipes of both streams hold.
const READ_AHEAD_BYTES: usize = 8 << 20;

/// Sends the output to its end, and returns its last frame. `is_running` asks the engine about the program.
pub(crate) async fn copy_output(
    frames: impl Stream<Item = Result<LogOutput, Error>> + Unpin,
    address: &EngineAddress,
    is_running: impl AsyncFn() -> Result<bool, EngineError>,
    output: &mpsc::Sender<ExecOutput>,
) -> Result<Bytes, ExecutorError> {
    let progress = OutputProgress::new();
    let mut queue = OutputQueue::default();
    let last = tokio::select! {
        biased;
        last = read_to_end(frames, address, &progress, &mut queue, output) => last?,
        never = progress.keep_confirming(&is_running) => match never {},
    };

    if progress.late_bytes.get() >= ENGINE_BUFFER_BYTES {
        return Err(failed(
            "the node was too slow for its engine, which may have discarded output",
        ));
    }
    // An engine that restarts closes the connection in the same way as at the end of the output.
    if is_running().await? {
        return Err(failed("the engine closed the output of a program that still runs"));
    }

    while let Some(message) = queue.pop() {
        output.send(message).await.ok();
    }
    Ok(last)
}

/// Reads all frames and sends them meanwhile. Returns the last one, and leaves the unsent ones in `queue`.
async fn read_to_end(
    mut frames: impl Stream<Item = Result<LogOutput, Error>> + Unpin,
    address: &EngineAddress,
    progress: &OutputProgress,
    queue: &mut OutputQueue,
    output: &mpsc::Sender<ExecOutput>,
) -> Result<Bytes, ExecutorError> {
    let mut last = Bytes::new();
    loop {
        let read_ahead_at = progress.confirmed_at.get() + READ_AHEAD_DELAY;
        let may_have_ended = Instant::now() >= read_ahead_at;
        let is_waiting = !queue.parts.is_empty();
        let reads_ahead = may_have_ended && queue.bytes < READ_AHEAD_BYTES;
        progress.idle_since.set((!is_waiting).then(Instant::now));

        let frame = tokio::select! {
            biased;
            permit = output.reserve(), if is_waiting => {
                if let (Ok(permit), Some(message)) = (permit, queue.pop()) {
                    permit.send(message);
                }
                continue;
            }
            frame = frames.next(), if !is_waiting || reads_ahead => frame,
            () = sleep_until(read_ahead_at), if is_waiting && !may_have_ended => continue,
        };
        match frame {
            Some(Ok(frame)) => {
                last = queue.push(frame);
                progress.count(last.len());
            }
            Some(Err(error)) if !is_end_of_output(&error, address) => {
                return Err(failed(&format!("the connection to the engine broke: {error}")));
            }
            Some(Err(_)) | None => return Ok(last),
        }
    }
}

/// An engine that closes the connection with unread input resets it. A Unix socket reports that
/// only after all output was read; TCP may discard output.
fn is_end_of_output(error: &Error, address: &EngineAddress) -> bool {
    matches!(address, EngineAddress::Unix(_))
        && matches!(error, Error::IOError { err } if err.kind() == ErrorKind::ConnectionReset)
}

fn failed(reason: &str) -> ExecutorError {
    ExecutorError::Failed(reason.to_owned())
}

/// The evidence that the engine has discarded nothing.
struct OutputProgress {
    /// When the program was last known to run, or the buffer of the engine to be empty.
    confirmed_at: Cell<Instant>,
    /// How much was read more than `DISCARD_DELAY` after that time.
    late_bytes: Cell<usize>,
    /// Since when the daemon waits for output; `None` while it waits for the client.
    idle_since: Cell<Option<Instant>>,
}

impl OutputProgress {
    fn new() -> Self {
        Self { confirmed_at: Instant::now().into(), late_bytes: 0.into(), idle_since: None.into() }
    }

    fn count(&self, bytes: usize) {
        if self.confirmed_at.get().elapsed() >= DISCARD_DELAY {
            self.late_bytes.set(self.late_bytes.get().saturating_add(bytes));
        }
    }

    /// Renews the confirmation for as long as it is polled. A silent program costs no calls.
    async fn keep_confirming(
        &self,
        is_running: impl AsyncFn() -> Result<bool, EngineError>,
    ) -> Infallible {
        loop {
            let began = Instant::now();
            sleep(PROBE_INTERVAL).await;

            let was_idle = self.idle_since.get().is_some_and(|since| since <= began);
            if was_idle && self.late_bytes.get() == 0 {
                self.confirmed_at.set(began);
                continue;
            }

            let asked_at = Instant::now();
            if is_running().await == Ok(true) {
                self.confirmed_at.set(asked_at);
                self.late_bytes.set(0);
            }
        }
    }
}

/// Output that the client has yet to take, in parts that fit into a message.
#[derive(Default)]
struct OutputQueue {
    parts: VecDeque<(ExecOutput, usize)>,
    /// The memory that the parts use.
    bytes: usize,
}

impl OutputQueue {
    /// Queues a frame, and returns its content.
    fn push(&mut self, frame: LogOutput) -> Bytes {
        let is_error = matches!(frame, LogOutput::StdErr { .. });
        let kind = if is_error { Output::Stderr } else { Output::Stdout };
        let data = frame.into_bytes();

        for part in data.chunks(DATA_BYTES_MAX) {
            let bytes = part.len() + size_of::<ExecOutput>();
            self.parts.push_back((kind(data.slice_ref(part)).into(), bytes));
            self.bytes += bytes;
        }
        data
    }

    fn pop(&mut self) -> Option<ExecOutput> {
        let (message, bytes) = self.parts.pop_front()?;
        self.bytes -= bytes;
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{future::join, stream};

    use super::*;

    const LIFETIME: Duration = Duration::from_secs(10);

    /// Copies frames of a program that ends after `LIFETIME`, to a client that begins to read much later. Returns the
    /// result, and when the last frame was read from the engine.
    async fn copy_to_late_reader(count: usize) -> (Result<Bytes, ExecutorError>, Duration) {
        let began = Instant::now();
        let last_read = Cell::new(Duration::ZERO);
        let frames = stream::iter(0..count).map(|_| {
            last_read.set(began.elapsed());
            Ok(LogOutput::StdOut { message: vec![0; DATA_BYTES_MAX].into() })
        });

        let (output, mut outputs) = mpsc::channel(1);
        let copy = async move {
            let is_running = async || Ok(began.elapsed() < LIFETIME);
            copy_output(frames, &EngineAddress::Unix("/engine".into()), is_running, &output).await
        };
        let read = async {
            sleep(10 * LIFETIME).await;
            stream::poll_fn(|context| outputs.poll_recv(context)).count().await
        };
        let (copied, received) = join(copy, read).await;
        assert!(copied.is_err() || received == count, "{received} of {count}");
        (copied, last_read.get())
    }

    #[tokio::test(start_paused = true)]
    async fn rest_is_read_after_the_end_of_the_program_and_before_the_engine_discards_it() {
        let (copied, last_read) = copy_to_late_reader(100).await;
        assert!(copied.is_ok());
        assert!((LIFETIME..LIFETIME + DISCARD_DELAY).contains(&last_read), "{last_read:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn rest_that_is_read_too_late_is_an_error() {
        let (copied, _) = copy_to_late_reader(2 * READ_AHEAD_BYTES / DATA_BYTES_MAX).await;
        assert!(copied.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn output_that_ends_before_its_program_is_an_error() {
        let (copied, _) = copy_to_late_reader(1).await;
        assert!(copied.is_err());
    }

    #[tokio::test]
    async fn broken_connection_is_not_the_end_of_the_output() {
        let unix = EngineAddress::Unix("/engine".into());
        let tcp = EngineAddress::Tcp("engine:2375".to_owned());
        for (address, kind, is_complete) in [
            (&unix, ErrorKind::ConnectionReset, true),
            (&unix, ErrorKind::UnexpectedEof, false),
            (&tcp, ErrorKind::ConnectionReset, false),
        ] {
            let frames = stream::iter([Err(Error::IOError { err: kind.into() })]);
            let copied =
                copy_output(frames, address, async || Ok(false), &mpsc::channel(1).0).await;
            assert_eq!(copied.is_ok(), is_complete, "{address} {kind}");
        }
    }
}
