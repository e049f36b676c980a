//! Prints the messages of several tasks so that no line contains the output of two.

use prost_types::Timestamp;
use protocol::wire::{LogMessage, LogStream};
use swarm_client::Error;

use crate::text::{escaped, human, raw};

/// The length of every part of a line but the last is a multiple of this. Docker engines and the shims of earlier
/// releases send parts of this size, and `swarmd` divides lines of more than 1 MiB.
const PART_BYTES: usize = 16 << 10;

/// Bytes for standard output or standard error.
pub(super) type LogOutput = (LogStream, Vec<u8>);

/// Turns messages into output.
pub(super) struct LinePrinter {
    /// Whether only the data is shown. A line end is then added only between two sources.
    is_raw: bool,
    has_times: bool,
    /// The task and the stream of the last output, if that has no line end.
    open: Option<(String, LogStream)>,
}

impl LinePrinter {
    pub(super) fn new(is_raw: bool, has_times: bool) -> Self {
        Self { is_raw, has_times, open: None }
    }

    /// Returns the output for a message: its data as written, behind its time and `origin` unless it
    /// continues the last line.
    pub(super) fn message(&mut self, message: &LogMessage, origin: &str) -> Vec<LogOutput> {
        let task = message.context.as_ref().map_or("", |context| &context.task_id);
        let stream = message.stream();
        let open = self.open.take();
        let continues = open.as_ref().is_some_and(|open| open.0 == task && open.1 == stream);
        let mut bytes = Vec::new();
        if !continues {
            let time = message.timestamp.filter(|_| self.has_times);
            bytes.extend(time.map(sortable).unwrap_or_default().bytes());
            bytes.extend(escaped(origin).bytes());
        }
        bytes.extend_from_slice(&message.data);
        if !message.data.ends_with(b"\n") {
            if self.is_raw || message.data.len().is_multiple_of(PART_BYTES) {
                self.open = Some((task.to_owned(), stream));
            } else {
                bytes.push(b'\n');
            }
        }
        let line_end = open.filter(|_| !continues).map(|(_, stream)| (stream, b"\n".to_vec()));
        line_end.into_iter().chain([(stream, bytes)]).collect()
    }

    /// Returns the output after the last message.
    pub(super) fn finish(self) -> Option<LogOutput> {
        self.open.filter(|_| !self.is_raw).map(|(_, stream)| (stream, b"\n".to_vec()))
    }
}

/// Writes a time with all decimals, so that sorted lines are in the order of their times.
fn sortable(time: Timestamp) -> String {
    let second = human::absolute(&Timestamp { nanos: 0, ..time });
    format!("{}.{:09}Z ", second.trim_end_matches('Z'), time.nanos)
}

/// Joins neighbours of the same stream, because each write is a system call.
fn join_neighbours(outputs: impl IntoIterator<Item = LogOutput>) -> Vec<LogOutput> {
    let mut joined = Vec::<LogOutput>::new();
    for (stream, bytes) in outputs {
        match joined.last_mut() {
            Some((last, earlier)) if *last == stream => earlier.extend(bytes),
            Some(_) | None => joined.push((stream, bytes)),
        }
    }
    joined
}

/// Writes output. Returns false if the reader has closed the pipe.
pub(super) fn write(outputs: impl IntoIterator<Item = LogOutput>) -> Result<bool, Error> {
    for (stream, bytes) in join_neighbours(outputs) {
        let has_reader = match stream {
            LogStream::Stderr => raw::to_stderr(&bytes)?,
            LogStream::Stdout | LogStream::Unknown => raw::to_stdout(&bytes)?,
        };
        if !has_reader {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_of_one_stream_are_joined_and_the_order_is_kept() {
        let out = |text: &str| (LogStream::Stdout, text.as_bytes().to_vec());
        let err = |text: &str| (LogStream::Stderr, text.as_bytes().to_vec());

        let joined = join_neighbours([out("a"), out("b"), err("c"), out("d")]);

        assert_eq!(joined, [out("ab"), err("c"), out("d")]);
    }
}
