//! What log subscriptions select, and logs that are interrupted.

use std::{future::ready, rc::Rc, time::Duration};

use futures_util::{
    FutureExt, StreamExt,
    future::LocalBoxFuture,
    stream::{self, LocalBoxStream},
};
use prost_types::Timestamp;
use protocol::{
    swarm::{DiscardLogsRequest, KeptLogSelector, LogOrigin},
    wire::{self, LogSelector, LogStream, LogSubscriptionOptions},
};
use tokio::{task::yield_now, time::timeout};

use super::{
    SelectedLogs, SentLogs, TaskControllers,
    logic::{is_selected, log_options, skipped_lines},
    task_log::Archiving,
};
use crate::agent::traits::{
    Controller, ExecutorError, FinalOutput, KeptOutput, LogArchive, LogLine, LogOptions,
};

#[test]
fn tasks_are_selected_by_task_service_or_node() {
    let task = LogOrigin {
        service_id: "s".into(),
        node_id: "n".into(),
        task_id: "t".into(),
        ..Default::default()
    };
    let ids = |ids: [&str; 2]| ids.map(str::to_owned).to_vec();
    let empty = LogSelector::default;
    for (selector, expected) in [
        (empty(), false),
        (LogSelector { task_ids: ids(["a", "t"]), ..empty() }, true),
        (LogSelector { service_ids: ids(["a", "s"]), ..empty() }, true),
        (LogSelector { node_ids: ids(["a", "n"]), ..empty() }, true),
        (LogSelector { task_ids: ids(["s", "n"]), service_ids: ids(["t", "n"]), ..empty() }, false),
    ] {
        assert_eq!(is_selected(&selector, &task), expected, "{selector:?}");
    }
}

#[test]
fn tail_counts_from_either_end() {
    for (tail, last, skipped) in [
        (0, None, 0),
        (-1, Some(0), 0),
        (-2, Some(1), 0),
        (-101, Some(100), 0),
        (i64::MIN, Some(i64::MAX.unsigned_abs()), 0),
        (3, None, 3),
    ] {
        let options = LogSubscriptionOptions { tail, ..Default::default() };
        assert_eq!((log_options(&options).tail, skipped_lines(&options)), (last, skipped));
    }
}

#[test]
fn without_a_list_both_streams_are_wanted() {
    let (stdout, stderr) = (LogStream::Stdout, LogStream::Stderr);
    for (streams, expected) in [
        (vec![], [true, true]),
        (vec![stdout], [true, false]),
        (vec![stderr], [false, true]),
        (vec![stderr, stdout], [true, true]),
        (vec![LogStream::Unknown], [false, false]),
    ] {
        let numbers = streams.iter().map(|stream| i32::from(*stream)).collect();
        let options = LogSubscriptionOptions { streams: numbers, ..Default::default() };
        let options = log_options(&options);
        assert_eq!([stdout, stderr].map(|stream| options.includes(stream)), expected);
    }
}

#[test]
fn lines_before_the_wanted_time_are_too_old() {
    let at = |seconds, nanos| Timestamp { seconds, nanos };
    let options = LogOptions { since: Some(at(5, 5)), ..LogOptions::default() };
    let times = [at(4, 9), at(5, 4), at(5, 5), at(6, 0)];
    assert_eq!(times.map(|time| options.is_too_old(time)), [true, true, false, false]);
    assert_eq!(times.map(|time| LogOptions::default().is_too_old(time)), [false; 4]);
}

/// A task with output whose log is interrupted after every third line.
struct UnreliableTask(Vec<LogLine>);

type Done = LocalBoxFuture<'static, Result<(), ExecutorError>>;

fn done() -> Done {
    Box::pin(ready(Ok(())))
}

impl Controller for UnreliableTask {
    fn update(&self, _: &wire::Task) -> Done {
        done()
    }

    fn prepare(&self) -> Done {
        done()
    }

    fn start(&self) -> Done {
        done()
    }

    fn wait(&self) -> Done {
        done()
    }

    fn shutdown(&self) -> Done {
        done()
    }

    fn remove(&self) -> Done {
        done()
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        None
    }

    fn port_status(&self) -> Option<wire::PortStatus> {
        None
    }

    fn logs(&self, options: LogOptions) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        let lines = self.0.iter().filter(|line| !options.is_too_old(line.time)).take(3);
        let mut items: Vec<_> = lines.cloned().map(Ok).collect();
        items.push(Err(ExecutorError::Temporary("the engine restarts".to_owned())));
        // As from an engine, no line is ready before the reader has waited for it.
        Box::pin(stream::iter(items).then(|item| yield_now().map(|()| item)))
    }
}

#[tokio::test(start_paused = true)]
async fn followed_log_continues_after_an_interruption() {
    let lines = [1, 1, 2, 2, 3, 4].into_iter().zip("abcdef".chars()).map(|(seconds, text)| {
        let time = Timestamp { seconds, nanos: 0 };
        LogLine { time, stream: LogStream::Stdout, data: text.to_string().into() }
    });
    let sources = TaskControllers::default();
    let task = wire::Task { id: "t".to_owned(), ..wire::Task::default() };
    sources.insert(&task, Rc::new(UnreliableTask(lines.collect())));
    // The last interruption lasts, and has one warning.
    for (follow, expected, warning) in [
        (true, ("abcdef", 3), "log of task t interrupted, retrying: the engine restarts"),
        (false, ("abc", 1), "log of task t cannot be read: the engine restarts"),
    ] {
        let selector = LogSelector { task_ids: vec!["t".to_owned()], ..LogSelector::default() };
        let options = LogSubscriptionOptions { follow, ..LogSubscriptionOptions::default() };
        let mut logs = SelectedLogs::open(selector, options, &sources, SentLogs::default());
        let (mut read, mut warnings) = (String::new(), 0);
        while let Ok(Some(lines)) = timeout(Duration::from_secs(60), logs.next()).await {
            read.extend(lines.messages.iter().map(|line| String::from_utf8_lossy(&line.data)));
            assert!(lines.warnings.iter().all(|found| found == warning), "{lines:?}");
            warnings += lines.warnings.len();
        }
        assert_eq!((read.as_str(), warnings), expected);
    }
}

/// An archive that has the lines of the task `t`.
struct FullArchive(Vec<LogLine>);

impl LogArchive for FullArchive {
    fn keep(&self, _: LogOrigin, _: FinalOutput) -> LocalBoxFuture<'static, ()> {
        unreachable!("the test removes no task")
    }

    fn read(&self, _: KeptLogSelector, options: LogOptions) -> LocalBoxStream<'static, KeptOutput> {
        let origin = Rc::new(LogOrigin { task_id: "t".into(), ..Default::default() });
        let lines = self.0.clone().into_iter().filter(move |line| !options.is_too_old(line.time));

        stream::iter(lines).map(move |line| KeptOutput::Line(origin.clone(), line)).boxed_local()
    }

    fn discard(&self, _: DiscardLogsRequest) -> LocalBoxFuture<'static, Result<(), String>> {
        unreachable!("the test discards no project")
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_is_removed_while_it_is_read_continues_from_the_archive() {
    let lines = Vec::from_iter([1, 2, 2, 2, 3].into_iter().zip(["a", "b", "c", "d", "e"]).map(
        |(seconds, text)| LogLine {
            time: Timestamp { seconds, nanos: 0 },
            stream: LogStream::Stdout,
            data: text.into(),
        },
    ));
    let sources = TaskControllers::with_archive(Some(Rc::new(FullArchive(lines.clone()))));
    sources.insert(
        &wire::Task { id: "t".into(), ..Default::default() },
        Rc::new(UnreliableTask(lines)),
    );
    let selector = LogSelector {
        task_ids: vec!["t".into()],
        kept: Some(Default::default()),
        ..Default::default()
    };
    let mut logs = SelectedLogs::open(selector, Default::default(), &sources, SentLogs::default());

    sources.sources.borrow()[&"t".into()].archiving.set(Archiving::Done);

    let mut read = Vec::new();
    while let Some(batch) = logs.next().await {
        read.extend(batch.messages.into_iter().flat_map(|line| line.data));
    }
    assert_eq!(read, b"abcde");
}

/// Follows a task that has three lines.
fn follow_three_lines(sent: &SentLogs) -> (SelectedLogs, TaskControllers) {
    let line = LogLine { time: Timestamp::default(), stream: LogStream::Stdout, data: "a".into() };
    let sources = TaskControllers::default();
    let task = wire::Task { id: "t".to_owned(), ..wire::Task::default() };
    sources.insert(&task, Rc::new(UnreliableTask(vec![line; 3])));

    let selector = LogSelector { task_ids: vec!["t".to_owned()], ..LogSelector::default() };
    let options = LogSubscriptionOptions { follow: true, ..LogSubscriptionOptions::default() };
    (SelectedLogs::open(selector, options, &sources, sent.clone()), sources)
}

#[tokio::test(start_paused = true)]
async fn lines_that_arrive_one_by_one_are_sent_together() {
    let (mut logs, _sources) = follow_three_lines(&SentLogs::default());

    assert_eq!(logs.next().await.unwrap().messages.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn next_session_sends_the_lines_of_an_incomplete_batch() {
    let sent = SentLogs::default();
    let (mut interrupted, _sources) = follow_three_lines(&sent);
    timeout(Duration::from_millis(1), interrupted.next()).await.expect_err("the batch is open");
    drop(interrupted);

    let (mut logs, _sources) = follow_three_lines(&sent);

    assert_eq!(logs.next().await.unwrap().messages.len(), 3);
}
