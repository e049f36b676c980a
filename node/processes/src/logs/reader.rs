//! Reads the output of a task from the files that its shim writes (`node/shim/src/rotation.rs`), a part at a
//! time. Between two parts no file is open.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::Path,
};

use actors_agent::agent::traits::{LogLine, LogOptions};
use node_shim::{Claim, ENCODED_LINE_BYTES_MAX, OutputLine, Stream, TaskDirectory};
use prost_types::Timestamp;
use protocol::wire::LogStream;
use time::UtcDateTime;

/// How much is read at once, unless a line is longer.
const PART_BYTES: u64 = 32 * 1024;

/// How much is read for a longer line: all of it, and the line break before it.
const LONG_PART_BYTES: u64 = ENCODED_LINE_BYTES_MAX as u64 + 1;

/// A position in the output of a task. It stays valid, because the files are numbered and never
/// renamed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct OutputPosition {
    file: u64,
    offset: u64,
}

/// Reads the output of one task.
pub(super) struct OutputReader {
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
pub(super) enum OutputPart {
    Lines(Vec<LogLine>),
    /// Nothing yet.
    Awaited,
    End,
}

impl OutputReader {
    pub(super) fn new(directory: TaskDirectory, options: LogOptions) -> Self {
        Self { directory, options, position: None, end: None }
    }

    pub(super) fn next_part(&mut self) -> io::Result<OutputPart> {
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

/// Whether the first of the output files has given way to later ones.
pub(super) fn is_rotated(folder: &Path) -> bool {
    file_numbers(folder).is_ok_and(|numbers| numbers.first().is_some_and(|first| *first > 1))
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
        if part.len() as u64 == PART_BYTES && !part.contains(&b'\n') {
            part = read_at(&file, position.offset, LONG_PART_BYTES)?;
        }
        if let Some(line_end) = part.iter().rposition(|byte| *byte == b'\n') {
            part.truncate(line_end + 1);
            position.offset += part.len() as u64;
            return Ok(Some(part));
        }
        if part.len() as u64 == LONG_PART_BYTES {
            // It is damaged, because no line is that long.
            position.offset += LONG_PART_BYTES;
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
            let (begin, part) = lines_before(&file, end)?;
            if let Some(wanted) = wanted_part(&part, options, &mut remaining) {
                return Ok(OutputPosition { file: number, offset: begin + wanted as u64 });
            }
            end = begin;
        }
    }
    Ok(OutputPosition::default())
}

/// Reads some lines that end at an offset, and returns where they begin.
fn lines_before(file: &File, end: u64) -> io::Result<(u64, Vec<u8>)> {
    for bytes in [PART_BYTES, LONG_PART_BYTES] {
        let begin = end.saturating_sub(bytes);
        let mut part = read_at(file, begin, end - begin)?;
        if begin == 0 {
            return Ok((0, part));
        }
        // The first line of a part may have begun before it: the previous part contains it.
        let first_end = part.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
        if let Some(first_end) = first_end.filter(|first_end| *first_end < part.len()) {
            return Ok((begin + first_end as u64, part.split_off(first_end)));
        }
    }
    // It is damaged, because no line is that long.
    Ok((end - LONG_PART_BYTES, Vec::new()))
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
