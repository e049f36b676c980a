//! Reads the output of a task from the files that its shim writes (`shim/rotation.rs`), a part at a
//! time. Between two parts no file is open.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    rc::Rc,
    time::Duration,
};

use actors::{
    agent::port::{ExecutorError, LogLine, LogOptions},
    supervision::ExponentialBackoff,
};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, LocalBoxStream},
};
use prost_types::Timestamp;
use protocol::wire::LogStream;
use time::UtcDateTime;
use tokio::{task::spawn_blocking, time::sleep};

use super::{Shared, unable};
use crate::shim::{Claim, OutputLine, Stream, TaskDirectory};

/// How much is read at once: more than the longest line.
const PART_BYTES: u64 = 32 * 1024;

/// How long to wait for new output. The time doubles while there is none.
const POLL_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(1) };

/// The output of one task, whether or not it runs.
pub(super) struct TaskLogs {
    pub(super) directory: TaskDirectory,
    pub(super) shared: Rc<Shared>,
}

impl TaskLogs {
    /// Streams the kept lines in their order.
    pub(super) fn read(
        &self,
        options: LogOptions,
    ) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        let directory = self.directory.clone();
        let reader = OutputReader { directory, options, position: None, end: None };
        let beginning = (reader, self.shared.clone());
        let parts = stream::try_unfold(beginning, |(reader, shared)| async move {
            let part = next_lines(reader, &shared).await?;
            Ok::<_, ExecutorError>(part.map(|(lines, reader)| (lines, (reader, shared))))
        });
        let lines = |part: Vec<LogLine>| stream::iter(part.into_iter().map(Ok::<_, ExecutorError>));
        parts.map_ok(lines).try_flatten().boxed_local()
    }
}

/// Waits for the next lines. Returns `None` at the end of the output.
async fn next_lines(
    mut reader: OutputReader,
    shared: &Shared,
) -> Result<Option<(Vec<LogLine>, OutputReader)>, ExecutorError> {
    let mut empty_polls = 0_u32;
    loop {
        let permit = shared.files.work().await;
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
            OutputPart::Awaited => {}
            OutputPart::End => return Ok(None),
        }
        empty_polls = empty_polls.saturating_add(1);
        sleep(POLL_BACKOFF.delay(empty_polls)).await;
    }
}

/// A position in the output of a task. It stays valid, because the files are numbered and never
/// renamed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct OutputPosition {
    file: u64,
    offset: u64,
}

/// Reads the output of one task.
struct OutputReader {
    directory: TaskDirectory,
    options: LogOptions,
    /// Where the next part begins; none before the first one.
    position: Option<OutputPosition>,
    /// Where the output ended when the first part was read, unless it is followed. A task that
    /// writes all the time must not keep its reader busy.
    end: Option<OutputPosition>,
}

/// What follows a position.
#[derive(Debug, PartialEq)]
enum OutputPart {
    Lines(Vec<LogLine>),
    /// Nothing yet.
    Awaited,
    End,
}

impl OutputReader {
    fn next_part(&mut self) -> io::Result<OutputPart> {
        let folder = self.directory.output();
        let mut position = match self.position {
            Some(position) => position,
            None => {
                let first = first_wanted(&folder, &self.options)?;
                // Later, because the last lines must be before it even if the task writes.
                self.end = (!self.options.follow).then(|| output_end(&folder)).transpose()?;
                first
            }
        };
        if self.end.is_some_and(|end| position >= end) {
            return Ok(OutputPart::End);
        }
        // Checked before the files are read, because the shim writes until it ends.
        let is_last = self.end.is_some() || has_ended(&self.directory);
        let part = read_lines(&folder, &mut position)?;
        self.position = Some(position);
        Ok(match part {
            Some(part) => {
                let lines = part.split(|byte| *byte == b'\n').filter_map(|line| self.wanted(line));
                OutputPart::Lines(lines.collect())
            }
            None if is_last => OutputPart::End,
            None => OutputPart::Awaited,
        })
    }

    /// Decodes a line, unless it is damaged or not wanted.
    fn wanted(&self, line: &[u8]) -> Option<LogLine> {
        let OutputLine { at, stream, whole, mut bytes } = OutputLine::decode(line).ok()?;
        if whole {
            bytes.push(b'\n');
        }
        let line = LogLine { time: timestamp(at), stream: log_stream(stream), data: bytes.into() };
        let is_wanted = self.options.includes(line.stream) && !self.options.is_too_old(line.time);
        is_wanted.then_some(line)
    }
}

fn timestamp(at: UtcDateTime) -> Timestamp {
    let nanos = i32::try_from(at.nanosecond()).expect("a second has fewer nanoseconds");
    Timestamp { seconds: at.unix_timestamp(), nanos }
}

fn log_stream(stream: Stream) -> LogStream {
    match stream {
        Stream::Stdout => LogStream::Stdout,
        Stream::Stderr => LogStream::Stderr,
    }
}

/// Whether the shim of a task has ended, so that no more output follows.
fn has_ended(directory: &TaskDirectory) -> bool {
    match directory.read::<Claim>() {
        Ok(Some(claim)) => claim.shim.is_none_or(|shim| !shim.is_running()),
        // It has yet to start.
        Ok(None) => false,
        Err(_) => directory.is_cleaned(),
    }
}

/// Returns the numbers of the output files in order. There are none before the start, and after the
/// output was deleted.
fn file_numbers(folder: &Path) -> io::Result<Vec<u64>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Opens an output file, unless it was deleted.
fn open(folder: &Path, number: u64) -> io::Result<Option<File>> {
    match File::open(folder.join(number.to_string())) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}

fn read_at(mut file: &File, offset: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn output_end(folder: &Path) -> io::Result<OutputPosition> {
    let Some(number) = file_numbers(folder)?.pop() else { return Ok(OutputPosition::default()) };
    let file = open(folder, number)?;
    let offset = file.map_or(Ok(0), |file| file.metadata().map(|found| found.len()))?;
    Ok(OutputPosition { file: number, offset })
}

/// Reads the complete lines that follow a position, and moves it behind them.
fn read_lines(folder: &Path, position: &mut OutputPosition) -> io::Result<Option<Vec<u8>>> {
    loop {
        let numbers = file_numbers(folder)?;
        // The next files may have been deleted already.
        let Some(number) = numbers.iter().copied().find(|number| *number >= position.file) else {
            return Ok(None);
        };
        if number > position.file {
            *position = OutputPosition { file: number, offset: 0 };
        }
        let next_file = OutputPosition { file: number + 1, offset: 0 };
        let Some(file) = open(folder, number)? else {
            *position = next_file;
            continue;
        };
        let mut part = read_at(&file, position.offset, PART_BYTES)?;
        if let Some(line_end) = part.iter().rposition(|byte| *byte == b'\n') {
            part.truncate(line_end + 1);
            position.offset += part.len() as u64;
            return Ok(Some(part));
        }
        if part.len() as u64 == PART_BYTES {
            // It is damaged, because no line is that long.
            position.offset += PART_BYTES;
        } else if numbers.last() == Some(&number) {
            return Ok(None);
        } else {
            *position = next_file;
        }
    }
}

/// Returns where the wanted lines begin. Searches from the end, where they usually are.
fn first_wanted(folder: &Path, options: &LogOptions) -> io::Result<OutputPosition> {
    if options.tail.is_none() && options.since.is_none() {
        return Ok(OutputPosition::default());
    }
    let mut remaining = options.tail.unwrap_or(u64::MAX);
    for number in file_numbers(folder)?.into_iter().rev() {
        let Some(file) = open(folder, number)? else { break };
        let mut end = file.metadata()?.len();
        while end > 0 {
            let begin = end.saturating_sub(PART_BYTES);
            let part = read_at(&file, begin, end - begin)?;
            // The first line of a part may have begun before it: the previous part contains it.
            let first_end = part.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
            let first = first_end.filter(|end| begin > 0 && *end < part.len()).unwrap_or(0);
            if let Some(wanted) = wanted_part(&part[first..], options, &mut remaining) {
                let offset = begin + (first + wanted) as u64;
                return Ok(OutputPosition { file: number, offset });
            }
            end = begin + first as u64;
        }
    }
    Ok(OutputPosition::default())
}

/// Returns where the wanted lines of a part begin, if an unwanted one is before them. Counts down
/// the lines that are still wanted.
fn wanted_part(part: &[u8], options: &LogOptions, remaining: &mut u64) -> Option<usize> {
    let mut end = part.len();
    for line in part.split_inclusive(|byte| *byte == b'\n').rev() {
        // The last line may be incomplete.
        let complete = line.strip_suffix(b"\n");
        if let Some(line) = complete.and_then(|line| OutputLine::decode(line).ok()) {
            if *remaining == 0 || options.is_too_old(timestamp(line.at)) {
                return Some(end);
            }
            *remaining -= u64::from(options.includes(log_stream(line.stream)));
        }
        end -= line.len();
    }
    None
}

#[cfg(test)]
mod tests {
    use std::{io::Write, thread};

    use proptest::prelude::*;
    use tokio::time::timeout;

    use super::*;
    use crate::executor::process::{Config, ProcessExecutor};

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
            let directory = self.directory.clone();
            OutputReader { directory, options, position: None, end: None }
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
        output.write(2, &[b'x'; 100_000]);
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

    #[tokio::test(start_paused = true)]
    async fn followed_output_continues_until_the_shim_has_ended() {
        let output = Output::new();
        let shared = ProcessExecutor::new(Config::new("/nowhere".into())).shared;
        let logs = TaskLogs { directory: output.directory.clone(), shared };
        let mut lines = logs.read(LogOptions { follow: true, ..all() });
        let hour = Duration::from_secs(3600);
        assert!(timeout(hour, lines.next()).await.is_err(), "the task has not started");
        for (file, expected) in [(1, "a"), (1, "b"), (2, "c")] {
            output.print(file, 0, Stream::Stdout, expected);
            let line = timeout(hour, lines.next()).await.unwrap().unwrap().unwrap();
            assert_eq!(text(&line), expected);
        }
        output.directory.claim(&Claim { shim: None }).unwrap();
        assert_eq!(timeout(hour, lines.next()).await.unwrap(), None);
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
}
