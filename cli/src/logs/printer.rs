//! Prints the messages of several tasks so that no line contains the output of two.

use std::mem;

use prost_types::Timestamp;
use protocol::wire::{LogMessage, LogStream};
use swarm_client::Error;

use crate::text::{human, raw};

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
    /// The output that was not taken yet. Neighbours of the same stream are joined, because each write is a system call.
    outputs: Vec<LogOutput>,
}

impl LinePrinter {
    pub(super) fn new(is_raw: bool, has_times: bool) -> Self {
        Self { is_raw, has_times, open: None, outputs: Vec::new() }
    }

    /// Adds the output for a message: its data as written, behind its time and `origin` unless it continues the last line.
    pub(super) fn add(&mut self, message: &LogMessage, origin: &str) {
        let task = message.context.as_ref().map_or("", |context| &context.task_id);
        let stream = message.stream();

        let continues = self.open.take_if(|open| open.0 == task && open.1 == stream).is_some();
        if !continues {
            self.end_open_line();
            if let Some(time) = message.timestamp.filter(|_| self.has_times) {
                self.append(stream, sortable(time).as_bytes());
            }
            self.append(stream, origin.as_bytes());
        }
        self.append(stream, &message.data);

        if !message.data.ends_with(b"\n") {
            if self.is_raw || message.data.len().is_multiple_of(PART_BYTES) {
                self.open = Some((task.to_owned(), stream));
            } else {
                self.append(stream, b"\n");
            }
        }
    }

    /// Returns the output since the last call.
    pub(super) fn take(&mut self) -> Vec<LogOutput> {
        mem::take(&mut self.outputs)
    }

    /// Returns the rest of the output after the last message.
    pub(super) fn finish(mut self) -> Vec<LogOutput> {
        if !self.is_raw {
            self.end_open_line();
        }
        self.outputs
    }

    fn end_open_line(&mut self) {
        if let Some((_, stream)) = self.open.take() {
            self.append(stream, b"\n");
        }
    }

    fn append(&mut self, stream: LogStream, bytes: &[u8]) {
        match self.outputs.last_mut() {
            Some((last, earlier)) if *last == stream => earlier.extend_from_slice(bytes),
            Some(_) | None => self.outputs.push((stream, bytes.to_vec())),
        }
    }
}

/// Writes a time with all decimals, so that sorted lines are in the order of their times.
fn sortable(time: Timestamp) -> String {
    let second = human::absolute(&Timestamp { nanos: 0, ..time });
    format!("{}.{:09}Z ", second.trim_end_matches('Z'), time.nanos)
}

/// Writes output. Returns false if the reader has closed the pipe.
pub(super) fn write(outputs: Vec<LogOutput>) -> Result<bool, Error> {
    for (stream, bytes) in outputs {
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

        let mut printer = LinePrinter::new(true, false);

        for (stream, bytes) in [out("a"), out("b"), err("c"), out("d")] {
            printer.append(stream, &bytes);
        }

        assert_eq!(printer.take(), [out("ab"), err("c"), out("d")]);
    }
}
