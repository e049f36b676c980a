//! Reads the log of a task's container from the engine.

use std::{collections::VecDeque, future::ready, mem, rc::Rc, time::SystemTime};

use actors_agent::agent::traits::{ExecutorError, LogLine, LogOptions};
use bollard::errors::Error;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{
    StreamExt, TryFutureExt, TryStreamExt,
    stream::{self, LocalBoxStream},
};
use node_shim::LINE_BYTES_MAX;
use prost_types::Timestamp;
use protocol::wire::LogStream;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::sync::watch;

use crate::{
    NodeEngine,
    cleanup::containers_of_task,
    engine::{EngineError, answers, read_ahead::read_ahead},
    observed_container::{ContainerPhase, ObservedContainer},
    takeovers::Ownership,
};

/// The length of the time before each line, with the space behind it.
const TIME_BYTES: usize = "2026-01-02T03:04:05.000000006Z ".len();

/// How much of a line is read at once, with its time. The engine itself divides longer ones.
const PART_BYTES_MAX: usize = TIME_BYTES + (16 << 10);

pub(crate) type LogLines = LocalBoxStream<'static, Result<LogLine, ExecutorError>>;

/// Streams the log of a task's container. If it is not followed, a container that has not started
/// has no log; otherwise the log begins when `has_started` changes. If the engine ends the log of a
/// running container, the last item is an error.
pub(crate) fn read_logs(
    node: Rc<NodeEngine>,
    task_id: String,
    options: LogOptions,
    has_started: watch::Receiver<bool>,
) -> LogLines {
    open(node, task_id, options, has_started).try_flatten_stream().boxed_local()
}

async fn open(
    node: Rc<NodeEngine>,
    task_id: String,
    mut options: LogOptions,
    mut has_started: watch::Receiver<bool>,
) -> Result<LogLines, ExecutorError> {
    let container = loop {
        if let Some(container) = started_container(&node, &task_id).await? {
            break container;
        }
        if !options.follow || has_started.changed().await.is_err() {
            return Ok(stream::empty().boxed_local());
        }
        // All lines of the container are new.
        options.tail = None;
    };

    // A container has one log, of which each of its tasks shows its own part.
    let Ownership { since, until } = node.takeovers.ownership(&task_id);
    let shows_earlier_parts = options.includes_removed_tasks && !has_predecessor(&node, &task_id);
    let since = since.filter(|_| !shows_earlier_parts);
    if let Some(since) = since.map(to_timestamp).filter(|since| !options.is_too_old(*since)) {
        options.since = Some(since);
    }
    options.follow &= until.is_none();
    let until = until.map(to_timestamp);

    let (tail, skipped) = match options.tail {
        Some(count @ 1..) => last_lines(&node, &container, options, until, count).await?,
        tail => (tail, SkippedLines::default()),
    };
    let parts = request_parts(&node, &container, LogOptions { tail, ..options }).await?;
    let is_wanted = move |(number, line): (usize, Result<LogLine, ExecutorError>)| {
        let is_left_out = |line: &LogLine| {
            skipped.contains(number, line)
                || options.is_too_old(line.time)
                || is_of_successor(line, until)
        };
        ready((!line.as_ref().is_ok_and(is_left_out)).then_some(line))
    };
    let lines = joined(parts).enumerate().filter_map(is_wanted);
    if !options.follow {
        return Ok(lines.boxed_local());
    }
    let end = stream::once(check_ended(node, container));
    Ok(lines.chain(end.filter_map(|ended| ready(ended.err().map(Err)))).boxed_local())
}

/// Whether the node still has an earlier task of the same container, which shows the first part of its log.
fn has_predecessor(node: &NodeEngine, task_id: &str) -> bool {
    let tasks = node.tasks.borrow();

    node.takeovers.predecessors(task_id).iter().any(|earlier| tasks.contains(earlier))
}

/// Streams all that the log of a container has, whichever of its tasks have written that.
pub(crate) async fn whole_log(node: &NodeEngine, container: &str) -> Result<LogLines, EngineError> {
    Ok(joined(request_parts(node, container, LogOptions::everything()).await?))
}

/// Whether a line was written after a later task had taken the container over at `until`.
fn is_of_successor(line: &LogLine, until: Option<Timestamp>) -> bool {
    until.is_some_and(|until| (line.time.seconds, line.time.nanos) >= (until.seconds, until.nanos))
}

pub(crate) fn to_timestamp(time: OffsetDateTime) -> Timestamp {
    SystemTime::from(time).into()
}

/// The first lines of a response, which are older than the requested tail.
#[derive(Clone, Copy, Default)]
struct SkippedLines {
    count: usize,
    /// The time of the newest one. If the log has grown since they were counted, there are fewer.
    newest: (i64, i32),
}

impl SkippedLines {
    fn contains(&self, number: usize, line: &LogLine) -> bool {
        number < self.count && (line.time.seconds, line.time.nanos) <= self.newest
    }
}

/// Finds the last `count` lines before `until`. The engine counts the parts of long lines, so this returns how many
/// parts to ask for, and which of the lines in them to leave out.
async fn last_lines(
    node: &NodeEngine,
    container: &str,
    options: LogOptions,
    until: Option<Timestamp>,
    count: u64,
) -> Result<(Option<u64>, SkippedLines), ExecutorError> {
    // The first line of each stream may lack its beginning.
    let needed = count.saturating_add(2).min(i64::MAX.unsigned_abs());
    let mut tail = needed;
    loop {
        let options = LogOptions { follow: false, tail: Some(tail), ..options };
        let mut received = request_parts(node, container, options).await?;
        let (mut joiner, mut parts) = (LineJoiner::default(), 0_u64);
        let (mut times, mut skipped) = (VecDeque::new(), SkippedLines::default());
        let mut add = |line: LogLine| {
            if is_of_successor(&line, until) {
                return;
            }
            times.push_back((line.time.seconds, line.time.nanos));
            if times.len() as u64 > count {
                skipped.count += 1;
                skipped.newest = skipped.newest.max(times.pop_front().unwrap_or_default());
            }
        };
        while let Some(part) = received.try_next().await? {
            parts += 1;
            joiner.push(part).into_iter().for_each(&mut add);
        }
        joiner.finish().into_iter().for_each(add);
        if (times.len() + skipped.count) as u64 >= needed || parts < tail {
            return Ok((Some(tail), skipped));
        }
        tail = tail.saturating_mul(4);
    }
}

/// Streams a log as the engine keeps it, with long lines in parts.
async fn request_parts(
    node: &NodeEngine,
    container: &str,
    options: LogOptions,
) -> Result<LogLines, EngineError> {
    // bollard's own function for logs may inspect the container, and fails for an answer that its types do not expect.
    let target = format!("/containers/{container}/logs?{}", query(&options));
    let received = read_ahead(answers::parts(node.engine.client().await?, &target));
    let mut decoder = LogDecoder::default();
    // At the end, the last line is complete.
    let received = received.map(Some).chain(stream::iter([None]));
    let parts = received.flat_map(move |part| {
        stream::iter(match part.transpose() {
            Ok(part) => decoder.decode(part).into_iter().map(Ok).collect(),
            Err(error) => vec![Err(interrupted(error))],
        })
    });
    Ok(parts.boxed_local())
}

/// Joins the parts of long lines.
fn joined(parts: LogLines) -> LogLines {
    let mut joiner = LineJoiner::default();
    let lines = parts.map(Some).chain(stream::iter([None])).flat_map(move |part| {
        stream::iter(match part {
            Some(part) => Vec::from_iter(part.map(|part| joiner.push(part)).transpose()),
            None => joiner.finish().into_iter().map(Ok).collect(),
        })
    });
    lines.boxed_local()
}

/// The lines whose end has not arrived, at most one for each stream.
#[derive(Default)]
struct LineJoiner(Vec<(LogLine, BytesMut)>);

impl LineJoiner {
    /// Adds a part, and returns its line if that is complete or too long. It has the time of its
    /// last part.
    fn push(&mut self, part: LogLine) -> Option<LogLine> {
        let begun = self.0.iter().position(|(last, _)| last.stream == part.stream);
        let is_end = part.data.ends_with(b"\n");
        if is_end && begun.is_none() {
            return Some(part);
        }
        let mut data = begun.map(|begun| self.0.remove(begun).1).unwrap_or_default();
        data.extend_from_slice(&part.data);
        if is_end || data.len() > LINE_BYTES_MAX {
            return Some(LogLine { data: data.freeze(), ..part });
        }
        self.0.push((part, data));
        None
    }

    /// Returns the lines without a line break at the end of the log.
    fn finish(&mut self) -> Vec<LogLine> {
        let line = |(last, data): (LogLine, BytesMut)| LogLine { data: data.freeze(), ..last };
        mem::take(&mut self.0).into_iter().map(line).collect()
    }
}

/// Returns the ID of the task's container, unless it has yet to start.
async fn started_container(
    node: &NodeEngine,
    task_id: &str,
) -> Result<Option<String>, EngineError> {
    let Some(id) = containers_of_task(node, task_id).await?.pop() else { return Ok(None) };
    let container = ObservedContainer::look(&node.engine, &id).await?;
    let has_started = container.is_some_and(|found| {
        found.phase != ContainerPhase::Created && !node.takeovers.awaits_start(task_id, &found)
    });
    Ok(has_started.then_some(id))
}

/// Fails if a container still runs. With `live-restore`, containers survive a restart of the
/// engine, but the calls that read their logs do not.
async fn check_ended(node: Rc<NodeEngine>, container: String) -> Result<(), ExecutorError> {
    let found = ObservedContainer::look(&node.engine, &container).await?;
    let Some(found) = found else { return Ok(()) };
    match found.phase {
        ContainerPhase::Created | ContainerPhase::Ended(_) | ContainerPhase::Removing => Ok(()),
        ContainerPhase::Starting | ContainerPhase::Running | ContainerPhase::Unhealthy(_) => {
            let text = "the engine has ended the log of a running container";
            Err(ExecutorError::Temporary(text.to_owned()))
        }
    }
}

fn interrupted(error: Error) -> ExecutorError {
    if let Error::DockerResponseServerError { status_code: status, message } = error {
        return EngineError::Refused { status, message }.into();
    }
    ExecutorError::Temporary(error.to_string())
}

fn query(options: &LogOptions) -> String {
    let LogOptions { stdout, stderr, follow, tail, since, .. } = options;
    // The engine knows whole seconds.
    let since = since.map_or(0, |since| since.seconds.max(0));
    let tail = tail.map_or_else(|| "all".to_owned(), |tail| tail.to_string());
    format!(
        "stdout={stdout}&stderr={stderr}&follow={follow}&tail={tail}&since={since}&timestamps=true"
    )
}

/// Divides a log into lines, and the parts of long ones.
///
/// The engine sends each line with its time. If the container has no terminal, a header precedes
/// it: the stream, three empty bytes, and the length. If it has one, nothing separates the parts of
/// a long line, which have a fixed length.
#[derive(Default)]
pub(crate) struct LogDecoder {
    received: BytesMut,
    /// Whether the lines have headers, which the first byte tells.
    has_headers: Option<bool>,
    /// Whether the last header was one of standard error.
    is_stderr: bool,
    /// How much of the line behind the last header was not read yet.
    remaining: usize,
    /// The time of the last line.
    time: Option<Timestamp>,
}

impl LogDecoder {
    /// Returns the lines that are complete after another part, or after the end of the log.
    pub(crate) fn decode(&mut self, part: Option<Bytes>) -> Vec<LogLine> {
        let is_end = part.is_none();
        self.received.extend_from_slice(&part.unwrap_or_default());
        let mut lines = Vec::new();
        while let Some(text) = self.next_text(is_end) {
            lines.extend(self.line(text));
        }
        lines
    }

    /// Takes the next line with its time, or the next part of a long one.
    fn next_text(&mut self, is_end: bool) -> Option<Bytes> {
        let first = *self.received.first()?;
        let has_headers = *self.has_headers.get_or_insert(first <= 2);
        if has_headers && self.remaining == 0 {
            let &[stream, _, _, _, a, b, c, d] = self.received.first_chunk()?;
            self.is_stderr = stream == 2;
            self.remaining = u32::from_be_bytes([a, b, c, d]) as usize;
            self.received.advance(8);
        }
        let length = if has_headers {
            self.remaining.min(PART_BYTES_MAX)
        } else {
            let mut searched = self.received.iter().take(PART_BYTES_MAX);
            searched.position(|byte| *byte == b'\n').map_or(PART_BYTES_MAX, |end| end + 1)
        };
        let length = if is_end { length.min(self.received.len()) } else { length };
        if self.received.len() < length {
            return None;
        }
        self.remaining = self.remaining.saturating_sub(length);
        Some(self.received.split_to(length).freeze())
    }

    /// Separates the time from the text. Only the first part of a long line may have one.
    fn line(&mut self, mut text: Bytes) -> Option<LogLine> {
        let end = text.iter().take(TIME_BYTES).position(|byte| *byte == b' ');
        if let Some(end) = end
            && let Some(time) = timestamp(&text[..end])
        {
            self.time = Some(time);
            text.advance(end + 1);
        }
        let stream = if self.is_stderr { LogStream::Stderr } else { LogStream::Stdout };
        Some(LogLine { time: self.time?, stream, data: text })
    }
}

fn timestamp(text: &[u8]) -> Option<Timestamp> {
    let time = OffsetDateTime::parse(std::str::from_utf8(text).ok()?, &Rfc3339).ok()?;
    let nanos = i32::try_from(time.nanosecond()).ok()?;
    Some(Timestamp { seconds: time.unix_timestamp(), nanos })
}
