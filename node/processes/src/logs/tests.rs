//! Tests of reading and following the output of a task.

use std::{
    fs::File,
    future::{poll_fn, ready},
    io::Write,
    thread,
};

use node_shim::{Claim, LINE_BYTES_MAX, OutputLine, Stream};
use proptest::prelude::*;
use prost_types::Timestamp;
use time::UtcDateTime;
use tokio::time::timeout;

use super::*;
use crate::{Config, ProcessExecutor};

/// A task with output.
struct Output {
    directory: TaskDirectory,
    _folder: tempfile::TempDir,
}

impl Output {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let directory = TaskDirectory::new(folder.path().join("t"));
        directory.create().unwrap();
        Self { directory, _folder: folder }
    }

    fn write(&self, file: u64, bytes: &[u8]) {
        let path = self.directory.output().join(file.to_string());
        File::options().create(true).append(true).open(path).unwrap().write_all(bytes).unwrap();
    }

    /// Appends a line that was written this many seconds after 1970.
    fn print(&self, file: u64, seconds: i64, stream: Stream, text: &str) {
        let at = UtcDateTime::from_unix_timestamp(seconds).unwrap();
        let mut encoded = Vec::new();
        OutputLine { at, stream, whole: true, bytes: text.into() }.encode(&mut encoded);
        self.write(file, &encoded);
    }

    fn reader(&self, options: LogOptions) -> OutputReader {
        OutputReader::new(self.directory.clone(), options)
    }

    /// Reads all output that there is.
    fn read(&self, options: LogOptions) -> Vec<String> {
        let mut reader = self.reader(options);
        let mut texts = Vec::new();
        while let OutputPart::Lines(lines) = reader.next_part().unwrap() {
            texts.extend(lines.into_iter().map(|line| text(&line)));
        }
        texts
    }
}

fn text(line: &LogLine) -> String {
    String::from_utf8_lossy(&line.data).trim_end().to_owned()
}

fn all() -> LogOptions {
    LogOptions { stdout: true, stderr: true, ..LogOptions::default() }
}

#[test]
fn wanted_lines_are_found_in_all_files() {
    let output = Output::new();
    let long = "x".repeat(10_000);
    for number in 0..40_i64 {
        let stream = if number % 2 == 0 { Stream::Stdout } else { Stream::Stderr };
        // The first files were deleted.
        let file = 3 + number.unsigned_abs() / 10;
        output.print(file, number, stream, &format!("{number} {long}"));
    }
    let read = |options| -> Vec<i64> {
        let lines = output.read(options).into_iter();
        lines.map(|line| line.split(' ').next().unwrap().parse().unwrap()).collect()
    };
    let since = |seconds| Some(Timestamp { seconds, nanos: 0 });
    let every: Vec<i64> = (0..40).collect();
    assert_eq!(read(all()), every);
    assert_eq!(read(LogOptions { tail: Some(100), ..all() }), every);
    assert_eq!(read(LogOptions { tail: Some(0), ..all() }), [0; 0]);
    assert_eq!(read(LogOptions { tail: Some(13), ..all() }), every[27..]);
    assert_eq!(read(LogOptions { since: since(18), ..all() }), every[18..]);
    assert_eq!(read(LogOptions { since: since(50), ..all() }), [0; 0]);
    assert_eq!(read(LogOptions { since: since(18), tail: Some(2), ..all() }), [38, 39]);
    let errors = LogOptions { stdout: false, ..all() };
    assert_eq!(read(LogOptions { tail: Some(3), ..errors }), [35, 37, 39]);
    assert_eq!(read(errors).len(), 20);
}

#[test]
fn damaged_lines_are_left_out() {
    let output = Output::new();
    output.print(1, 0, Stream::Stdout, "a");
    output.write(1, b"1970-01-01T00:00:00Z std");
    output.print(2, 0, Stream::Stdout, "b");
    output.write(2, &vec![b'x'; 3 * LINE_BYTES_MAX]);
    output.write(2, b"\n");
    output.print(2, 0, Stream::Stdout, "c");
    output.write(2, b"1970-01-01T00:00:00Z stdout F unfin");
    assert_eq!(output.read(all()), ["a", "b", "c"]);
    assert_eq!(output.read(LogOptions { tail: Some(2), ..all() }), ["b", "c"]);
    assert_eq!(output.read(LogOptions { tail: Some(0), ..all() }), [""; 0]);
}

#[test]
fn output_that_is_not_followed_ends_although_the_task_writes() {
    let output = Output::new();
    output.print(1, 0, Stream::Stdout, "a");
    let mut reader = output.reader(all());
    assert!(matches!(reader.next_part().unwrap(), OutputPart::Lines(_)));
    output.print(1, 0, Stream::Stdout, "b");
    assert_eq!(reader.next_part().unwrap(), OutputPart::End);
    output.directory.delete_output();
    assert_eq!(output.read(all()), [""; 0]);
}

#[test]
fn last_line_is_found_although_the_task_writes() {
    let output = Output::new();
    output.print(1, 0, Stream::Stdout, "a");
    thread::scope(|scope| {
        let task = scope.spawn(|| {
            for _ in 0..10_000 {
                output.print(1, 0, Stream::Stdout, "a");
            }
        });
        while !task.is_finished() {
            assert_ne!(output.read(LogOptions { tail: Some(1), ..all() }), [""; 0]);
        }
    });
}

#[test]
fn long_lines_are_whole_and_count_once() {
    let output = Output::new();
    let lengths = [LINE_BYTES_MAX, 1, 40_000, LINE_BYTES_MAX, 32 * 1024, 40_000];
    for length in lengths {
        output.print(1, 0, Stream::Stdout, &"x".repeat(length));
    }
    for count in 0..=lengths.len() {
        let lines = output.read(LogOptions { tail: Some(count as u64), ..all() });
        let found: Vec<_> = lines.iter().map(String::len).collect();
        assert_eq!(found, lengths[lengths.len() - count..]);
    }
}

type Lines = LocalBoxStream<'static, Result<LogLine, ExecutorError>>;

fn shared() -> Rc<Shared> {
    ProcessExecutor::new(Config::new("/nowhere".into())).shared
}

/// Returns how often a log without new lines is woken in an hour.
async fn idle_wakes(lines: &mut Lines) -> usize {
    let mut wakes = 0;
    let next = poll_fn(|context| {
        wakes += 1;
        lines.poll_next_unpin(context)
    });
    assert!(timeout(Duration::from_secs(3600), next).await.is_err(), "it has no line");
    wakes
}

#[tokio::test(start_paused = true)]
async fn followed_output_is_read_only_after_a_write_or_an_operation() {
    let (output, other, shared) = (Output::new(), Output::new(), shared());
    output.directory.remove().unwrap();
    let [logs, other_logs] =
        [&output, &other].map(|task| TaskLogs::new(task.directory.clone(), shared.clone()));
    let follow = LogOptions { follow: true, ..all() };
    let mut readers = [logs.read(follow), logs.read(follow)];
    let mut other_lines = other_logs.read(follow);
    for lines in readers.iter_mut().chain([&mut other_lines]) {
        assert!(idle_wakes(lines).await < 20, "the task has not started");
    }
    logs.wake_after(ready(output.directory.create())).await.unwrap();
    for (file, expected) in [(1, "a"), (1, "b"), (2, "c")] {
        for lines in &mut readers {
            assert!(idle_wakes(lines).await < 20, "the task is silent");
        }
        output.print(file, 0, Stream::Stdout, expected);
        for lines in &mut readers {
            assert_eq!(text(&lines.next().await.unwrap().unwrap()), expected);
        }
    }
    assert!(idle_wakes(&mut other_lines).await <= 2, "the writes of other tasks cause no read");
    idle_wakes(&mut readers[0]).await;
    logs.wake_after(ready(output.directory.claim(&Claim { shim: None }))).await.unwrap();
    for lines in &mut readers {
        assert_eq!(lines.next().await, None, "the shim has ended");
    }
}

proptest! {
    #[test]
    fn no_output_panics(files: Vec<Vec<u8>>, tail: Option<u64>) {
        let output = Output::new();
        for (number, bytes) in (1..).zip(&files) {
            output.write(number, bytes);
        }
        output.read(LogOptions { tail, ..all() });
    }
}
