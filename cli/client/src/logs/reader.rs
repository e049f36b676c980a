//! Reads logs, with `--follow` also across changes of the leader and restarts of the manager.

use protocol::error_code::ErrorCode;
use protocol::wire::{
    LogMessage, LogSelector, LogSubscriptionOptions, SubscribeLogsMessage, SubscribeLogsRequest,
};
use tokio::time::Instant;
use tonic::{Code, Response, Status, Streaming};

use super::progress::LogProgress;
use crate::{
    connect::Client,
    convergence::{Unreachable, unreachable},
    error::Error,
    retry::wait_for_manager,
    time,
};

/// How the message of a status begins that only says which logs are missing.
const WARNING: &str = "warning: ";

/// What failed, as SwarmKit's errors say it.
const SUBSCRIBING: &str = "failed to subscribe to logs";
const RECEIVING: &str = "failed receiving stream message";

/// Where logs come from: a manager, or a test.
#[expect(async_fn_in_trait, reason = "readers run on the task of their caller")]
pub trait LogSource {
    /// A subscription.
    type Messages;

    /// Begins a subscription.
    async fn subscribe(&mut self, request: SubscribeLogsRequest) -> Result<Self::Messages, Status>;

    /// Waits for the next lines.
    async fn next(messages: &mut Self::Messages) -> Result<Option<SubscribeLogsMessage>, Status>;

    /// Replaces a lost connection.
    async fn reconnect(&mut self) -> Result<(), Error>;
}

impl LogSource for Client {
    type Messages = Streaming<SubscribeLogsMessage>;

    async fn subscribe(&mut self, request: SubscribeLogsRequest) -> Result<Self::Messages, Status> {
        self.logs.subscribe_logs(request).await.map(Response::into_inner)
    }

    async fn next(messages: &mut Self::Messages) -> Result<Option<SubscribeLogsMessage>, Status> {
        messages.message().await
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        self.reopen().await
    }
}

/// Reads the lines of the selected tasks, each one once.
pub struct LogReader<S: LogSource> {
    selector: LogSelector,
    progress: LogProgress,
    messages: Option<S::Messages>,
    /// The attempts since the last subscription began.
    retries: u32,
    warnings: Vec<String>,
}

impl<S: LogSource> LogReader<S> {
    pub fn new(selector: LogSelector, options: LogSubscriptionOptions) -> Self {
        Self {
            selector,
            progress: LogProgress::new(options),
            messages: None,
            retries: 0,
            warnings: Vec::new(),
        }
    }

    /// Returns which logs are missing, as far as that was not returned before.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Replaces the subscription with one that ends after the lines that are still missing.
    pub fn stop_following(&mut self) {
        self.progress.options.follow = false;
        self.messages = None;
    }

    /// Returns the next lines, of which there may be none; nothing at the end of the logs. If logs
    /// are missing, a warning says which.
    pub async fn next(&mut self, source: &mut S) -> Result<Option<Vec<LogMessage>>, Error> {
        loop {
            let start = Instant::now();
            let received = self.read(source).await;
            let (waited, now) = (start.elapsed(), time::now());
            let (what, status) = match received {
                Ok(Some(message)) => {
                    self.warnings.extend(message.warnings);
                    return Ok(Some(self.progress.receive(message.messages, waited, now)));
                }
                Ok(None) if !self.progress.options.follow => return Ok(None),
                Ok(None) => (RECEIVING, Status::unavailable("the manager ended the logs")),
                Err(failure) => failure,
            };
            if ErrorCode::LogsIncomplete.matches(&status, |text| text.starts_with(WARNING)) {
                self.warnings.push(status.message().trim_start_matches(WARNING).to_owned());
                return Ok(None);
            }
            self.progress.receive(Vec::new(), waited, now);
            self.retry(source, what, status).await?;
        }
    }

    /// Returns the next message, or what failed.
    async fn read(
        &mut self,
        source: &mut S,
    ) -> Result<Option<SubscribeLogsMessage>, (&'static str, Status)> {
        // After an error, the next call begins another subscription.
        let mut messages = match self.messages.take() {
            Some(messages) => messages,
            None => {
                let now = time::now();
                let request = SubscribeLogsRequest {
                    selector: Some(self.selector.clone()),
                    options: Some(self.progress.options.clone()),
                };
                let begun = source.subscribe(request).await;
                let messages = begun.map_err(|status| (SUBSCRIBING, status))?;
                self.progress.begin(now);
                self.retries = 0;
                messages
            }
        };
        let message = S::next(&mut messages).await.map_err(|status| (RECEIVING, status))?;
        self.messages = message.is_some().then_some(messages);
        Ok(message)
    }

    /// Waits before another subscription if logs are followed and the error may be temporary. Other
    /// errors are returned.
    async fn retry(&mut self, source: &mut S, what: &str, status: Status) -> Result<(), Error> {
        let failed = |error: Error| Error::Failed(format!("{what}: {error}"));
        let error = Error::from(status);
        if !self.progress.options.follow {
            return Err(failed(error));
        }
        let Unreachable { why, is_cut } = match unreachable(error) {
            Err(Error::Status(status)) if is_from_other_leader(&status) => {
                Unreachable { why: status.message().to_owned(), is_cut: false }
            }
            classified => classified.map_err(failed)?,
        };
        wait_for_manager(&mut self.retries, &why).await?;
        if is_cut {
            // If the manager is still down, the next attempt fails, too.
            let _ = source.reconnect().await;
        }
        Ok(())
    }
}

/// Whether a manager refuses or ends a subscription because it does not lead, or not yet. Managers
/// of SwarmKit say that only in the text.
fn is_from_other_leader(status: &Status) -> bool {
    let is_text = |text: &str| ["broker is not running", "context canceled"].contains(&text);
    matches!(status.code(), Code::Aborted | Code::Cancelled)
        || ErrorCode::NotLeader.matches(status, is_text)
}

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, future::pending, time::Duration};

    use prost_types::Timestamp;
    use protocol::wire::LogContext;
    use tokio::time::timeout;

    use super::*;

    /// A cluster whose log is complete, and whose first subscriptions end early.
    #[derive(Default)]
    struct FakeCluster {
        log: Vec<LogMessage>,
        /// The number of lines before each early end, and its error if there is one.
        ends: VecDeque<(usize, Option<Status>)>,
        /// With it, no subscription begins.
        refusal: Option<Status>,
        requests: Vec<LogSubscriptionOptions>,
    }

    type FakeMessages = VecDeque<Result<Option<SubscribeLogsMessage>, Status>>;

    impl LogSource for FakeCluster {
        type Messages = FakeMessages;

        async fn subscribe(
            &mut self,
            request: SubscribeLogsRequest,
        ) -> Result<FakeMessages, Status> {
            let options = request.options.unwrap();
            let since = options.since.unwrap_or_default().seconds;
            self.requests.push(options);
            if let Some(refusal) = &self.refusal {
                return Err(refusal.clone());
            }
            let is_wanted = |line: &&LogMessage| line.timestamp.unwrap().seconds >= since;
            let lines = self.log.iter().filter(is_wanted).cloned();
            let sent = lines.map(|line| {
                Ok(Some(SubscribeLogsMessage { messages: vec![line], warnings: Vec::new() }))
            });
            Ok(match self.ends.pop_front() {
                Some((count, end)) => sent.take(count).chain([end.map_or(Ok(None), Err)]).collect(),
                None => sent.collect(),
            })
        }

        async fn next(messages: &mut FakeMessages) -> Result<Option<SubscribeLogsMessage>, Status> {
            match messages.pop_front() {
                Some(next) => next,
                None => pending().await,
            }
        }

        async fn reconnect(&mut self) -> Result<(), Error> {
            Ok(())
        }
    }

    fn following() -> LogSubscriptionOptions {
        LogSubscriptionOptions { follow: true, ..LogSubscriptionOptions::default() }
    }

    fn line(task: &str, seconds: i64, text: &str) -> LogMessage {
        let context = LogContext { task_id: task.to_owned(), ..LogContext::default() };
        LogMessage {
            context: Some(context),
            timestamp: Some(Timestamp { seconds, nanos: 0 }),
            data: text.to_owned().into(),
            ..LogMessage::default()
        }
    }

    /// The texts of all lines until the logs end, or until no more lines come.
    async fn read(
        cluster: &mut FakeCluster,
        options: LogSubscriptionOptions,
    ) -> Result<Vec<String>, Error> {
        let mut reader = LogReader::new(LogSelector::default(), options);
        let mut texts = Vec::new();
        while let Ok(lines) = timeout(Duration::from_secs(600), reader.next(cluster)).await {
            let Some(lines) = lines? else { break };
            texts.extend(lines.iter().map(|line| String::from_utf8_lossy(&line.data).into_owned()));
        }
        Ok(texts)
    }

    #[tokio::test(start_paused = true)]
    async fn each_line_is_read_once_whenever_the_leader_changes() {
        let expected = ["a1", "b1", "a2", "a3", "b2", "a4"];
        let log = [("a", 1), ("b", 1), ("a", 1), ("a", 1), ("b", 2), ("a", 3)];
        let log = log.into_iter().zip(expected);
        let log: Vec<_> = log.map(|((task, seconds), text)| line(task, seconds, text)).collect();
        for (first, second) in (0..49).map(|cuts| (cuts / 7, cuts % 7)) {
            let lost = Status::unavailable("the leader was lost or has changed; try again");
            let ends = [(first, Some(lost)), (second, None)].into();
            let mut cluster = FakeCluster { log: log.clone(), ends, ..FakeCluster::default() };
            let read = read(&mut cluster, following()).await.unwrap();
            assert_eq!(read, expected, "after {first} and {second} lines");
            assert_eq!(cluster.requests.len(), 3);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn missing_lines_are_read_when_following_stops() {
        let mut cluster = FakeCluster { log: vec![line("a", 1, "a1")], ..FakeCluster::default() };
        let mut reader = LogReader::new(LogSelector::default(), following());
        assert_eq!(reader.next(&mut cluster).await.unwrap().unwrap(), cluster.log);
        cluster.log.push(line("a", 1, "a2"));
        cluster.ends.push_back((2, None));
        reader.stop_following();
        let mut rest = Vec::new();
        while let Some(lines) = reader.next(&mut cluster).await.unwrap() {
            rest.extend(lines);
        }
        assert_eq!(rest, cluster.log[1..]);
    }

    #[tokio::test(start_paused = true)]
    async fn leaders_end_subscriptions_with_different_errors() {
        let ends = [
            Status::aborted("the leader has changed"),
            Status::cancelled("context canceled"),
            Status::unknown("context canceled"),
            Status::unknown("broker is not running"),
            ErrorCode::NotLeader.add_to(Status::unknown("any text")),
        ];
        let mut cluster = FakeCluster {
            log: vec![line("a", 1, "a1")],
            ends: ends.map(|status| (1, Some(status))).into(),
            ..FakeCluster::default()
        };
        assert_eq!(read(&mut cluster, following()).await.unwrap(), ["a1"]);
        assert_eq!(cluster.requests.len(), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_logs_end_without_an_error() {
        let coded = ErrorCode::LogsIncomplete.add_to(Status::unknown("any text"));
        for end in [coded, Status::unknown(format!("{WARNING}a node is missing"))] {
            let mut cluster = FakeCluster {
                log: vec![line("a", 1, "a1")],
                ends: [(1, Some(end))].into(),
                ..FakeCluster::default()
            };
            assert_eq!(read(&mut cluster, Default::default()).await.unwrap(), ["a1"]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn end_of_the_existing_logs_is_requested_once() {
        let options = LogSubscriptionOptions { tail: -2, ..following() };
        let mut cluster = FakeCluster {
            log: vec![line("a", 1, "a1")],
            ends: [(1, None)].into(),
            ..FakeCluster::default()
        };
        assert_eq!(read(&mut cluster, options.clone()).await.unwrap(), ["a1"]);
        assert_eq!(cluster.requests[0], options);
        assert_eq!(cluster.requests[1].tail, 0);
        assert!(cluster.requests[1].since.unwrap().seconds > 1, "what was written since then");
    }

    #[tokio::test(start_paused = true)]
    async fn logs_end_with_a_warning_or_an_error() {
        let check = async |options: LogSubscriptionOptions, status: Status, expected: &str| {
            let ends = [(1, Some(status))].into();
            let log = vec![line("a", 1, "a1")];
            let mut cluster = FakeCluster { log, ends, ..FakeCluster::default() };
            let read = read(&mut cluster, options).await;
            assert_eq!(read.map_or_else(|error| error.to_string(), |read| read.concat()), expected);
        };
        let once = LogSubscriptionOptions::default();
        let missing = Status::unknown("warning: incomplete log stream. some logs could not be");
        check(once.clone(), missing, "a1").await;
        let lost = Status::unavailable("no leader");
        check(once, lost, "failed receiving stream message: no leader").await;
        let refused = Status::permission_denied("removed");
        check(following(), refused, "failed receiving stream message: removed").await;
    }

    #[tokio::test(start_paused = true)]
    async fn missing_leader_is_waited_for_only_for_a_while() {
        let refused = async |refusal: Status| {
            let mut cluster = FakeCluster { refusal: Some(refusal), ..FakeCluster::default() };
            let error = read(&mut cluster, following()).await.unwrap_err();
            (cluster.requests.len(), error.to_string())
        };
        let expected = "cluster not available: no leader".to_owned();
        assert_eq!(refused(Status::unavailable("no leader")).await, (31, expected));
        let expected = "failed to subscribe to logs: this manager does not support the request";
        assert_eq!(refused(Status::unimplemented("")).await, (1, expected.to_owned()));
    }
}
