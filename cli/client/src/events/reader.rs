//! Reads the changes of the store in order, also across restarts of the manager.

use std::time::Duration;

use protocol::{
    error_code::ErrorCode,
    wire::{WatchMessage, select_by::By},
};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

use crate::{
    connect::Client,
    convergence::{Unreachable, unreachable},
    error::Error,
    retry::wait_for_manager,
};

/// The objects whose changes are read.
const KINDS: [(&str, Option<By>); 3] = [("node", None), ("service", None), ("task", None)];

/// The errors of a manager for a version that it does not have yet, and for one that is gone.
const IN_FUTURE: &str = "versions are out of order";
const COMPACTED: &str = "requested index is unavailable due to compaction";

/// The metadata of the second error: the oldest version whose later changes the manager still has.
const OLDEST_VERSION: &str = "swarm-oldest-version";

/// After how long without a message a manager that is not busy has sent all recorded changes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Where changes come from: a manager, or a test.
#[expect(async_fn_in_trait, reason = "readers run on the task of their caller")]
pub trait ChangeSource {
    /// A watch.
    type Changes;

    /// Begins a watch after a version, or now. Also returns the version after which it begins, but
    /// SwarmKit does not say it.
    async fn watch(&mut self, after: Option<u64>) -> Result<(Self::Changes, Option<u64>), Status>;

    /// Waits for the next changes. The caller may stop waiting, and call it again.
    async fn next(changes: &mut Self::Changes) -> Result<Option<WatchMessage>, Status>;

    /// Replaces a lost connection.
    async fn reconnect(&mut self) -> Result<(), Error>;
}

impl ChangeSource for Client {
    type Changes = Streaming<WatchMessage>;

    async fn watch(&mut self, after: Option<u64>) -> Result<(Self::Changes, Option<u64>), Status> {
        self.changes(KINDS, after).await
    }

    async fn next(changes: &mut Self::Changes) -> Result<Option<WatchMessage>, Status> {
        changes.message().await
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        self.reopen().await
    }
}

/// What was read.
#[derive(Debug)]
pub enum ReadChanges {
    /// The changes of one transaction.
    Transaction(WatchMessage),
    /// The manager has compacted the changes up to this version.
    Compacted(u64),
}

/// Reads changes.
pub struct ChangeReader<S: ChangeSource> {
    /// All changes up to this version have been read.
    position: u64,
    /// The version to read up to; none to follow the store.
    end: Option<u64>,
    changes: Option<S::Changes>,
    /// The attempts since the last message.
    retries: u32,
    can_retry: bool,
}

impl<S: ChangeSource> ChangeReader<S> {
    /// Reads the changes after `position`.
    pub fn new(position: u64, end: Option<u64>) -> Self {
        Self { position, end, changes: None, retries: 0, can_retry: true }
    }

    /// Fails as soon as the manager cannot be reached, for a caller that knows others.
    pub fn without_retries(self) -> Self {
        Self { can_retry: false, ..self }
    }

    /// Returns the next changes; none at the end.
    pub async fn next(&mut self, source: &mut S) -> Result<Option<ReadChanges>, Error> {
        while self.end.is_none_or(|end| self.position < end) {
            match self.read(source).await {
                Ok(Some(message)) => {
                    self.retries = 0;
                    self.position = message.version.map_or(self.position, |version| version.index);
                    return Ok(Some(ReadChanges::Transaction(message)));
                }
                Ok(None) => return Ok(None),
                Err(status) if is_compacted(&status) => {
                    self.position = self.oldest(source, &status).await?;
                    return Ok(Some(ReadChanges::Compacted(self.position)));
                }
                Err(status) if is_in_future(&status) => {
                    let restarted = Status::unavailable("the manager still reads its log");
                    self.retry(source, restarted.into()).await?;
                }
                // The watch was too slow. Another one continues at the same position.
                Err(status) if status.code() == Code::Aborted => {}
                Err(status) => self.retry(source, status.into()).await?,
            }
        }
        Ok(None)
    }

    /// Returns the next message; none if all recorded changes have been sent.
    async fn read(&mut self, source: &mut S) -> Result<Option<WatchMessage>, Status> {
        // After an error, the next call begins another watch.
        let mut changes = match self.changes.take() {
            Some(changes) => changes,
            None => source.watch(Some(self.position)).await?.0,
        };
        let message = if self.end.is_none() {
            S::next(&mut changes).await?
        } else if let Ok(message) = timeout(IDLE_TIMEOUT, S::next(&mut changes)).await {
            message?
        } else {
            // The manager may be busy. Once it has answered another call, it is not.
            source.watch(None).await?;
            match timeout(IDLE_TIMEOUT, S::next(&mut changes)).await {
                Ok(message) => message?,
                Err(_) => return Ok(None),
            }
        };
        self.changes = Some(changes);
        message.map(Some).ok_or_else(|| Status::unavailable("the manager ended the watch"))
    }

    /// Returns the version to continue after, given the error for one that is gone.
    async fn oldest(&self, source: &mut S, compacted: &Status) -> Result<u64, Error> {
        let oldest = compacted.metadata().get(OLDEST_VERSION);
        if let Some(oldest) = oldest.and_then(|oldest| oldest.to_str().ok()?.parse().ok()) {
            return Ok(oldest);
        }
        // SwarmKit does not say it. Each error skips half of the versions that are left, so
        // at least half of the changes that the manager still has are read.
        let left = newest(source).await?.saturating_sub(self.position);
        Ok(self.position + left.div_ceil(2).max(1))
    }

    /// Waits before another attempt if the manager cannot be reached. Other errors are returned.
    async fn retry(&mut self, source: &mut S, error: Error) -> Result<(), Error> {
        if !self.can_retry {
            return Err(error);
        }
        let Unreachable { why, is_cut } = unreachable(error)?;
        wait_for_manager(&mut self.retries, &why).await?;
        if is_cut && let Err(error) = source.reconnect().await {
            // If the manager is still down, the next attempt fails, too.
            unreachable(error)?;
        }
        Ok(())
    }
}

/// Returns the newest version of the store.
pub async fn newest(source: &mut impl ChangeSource) -> Result<u64, Error> {
    if let (_, Some(version)) = source.watch(None).await? {
        return Ok(version);
    }
    // SwarmKit does not say it, but rejects every later version.
    let (mut known, mut unknown) = (0, u64::MAX);
    while unknown - known > 1 {
        let middle = known + (unknown - known) / 2;
        match source.watch(Some(middle)).await {
            Err(status) if is_in_future(&status) => unknown = middle,
            Err(status) if !is_compacted(&status) => return Err(status.into()),
            Ok(_) | Err(_) => known = middle,
        }
    }
    Ok(known)
}

fn is_compacted(status: &Status) -> bool {
    ErrorCode::VersionCompacted.matches(status, |text| text == COMPACTED)
}

fn is_in_future(status: &Status) -> bool {
    ErrorCode::VersionInFuture.matches(status, |text| text == IN_FUTURE)
}

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, future::pending};

    use protocol::wire::Version;
    use tokio::time::{Instant, sleep, sleep_until};

    use super::*;

    /// A manager with a change in every version but the newest one.
    #[derive(Default)]
    struct FakeManager {
        /// It has compacted the changes up to this version.
        oldest: u64,
        newest: u64,
        /// How many versions it applies between two calls.
        timing: u64,
        /// How long each response takes.
        delay: Duration,
        /// It says neither of its versions.
        is_old: bool,
        calls: usize,
    }

    /// The changes that are left, and when the next one is sent.
    type FakeChanges = (VecDeque<Result<WatchMessage, Status>>, Instant);

    impl ChangeSource for FakeManager {
        type Changes = FakeChanges;

        async fn watch(
            &mut self,
            after: Option<u64>,
        ) -> Result<(FakeChanges, Option<u64>), Status> {
            sleep(self.delay).await;
            self.calls += 1;
            self.newest += self.timing;
            let after = after.unwrap_or(self.newest);
            if after > self.newest {
                let coded = ErrorCode::VersionInFuture.add_to(Status::unknown("another text"));
                return Err(if self.is_old { Status::unknown(IN_FUTURE) } else { coded });
            }
            let message = |index| {
                Ok(WatchMessage { version: Some(Version { index }), ..WatchMessage::default() })
            };
            let mut changes: VecDeque<_> = (after + 1..self.newest).map(message).collect();
            if after < self.oldest {
                let mut status = Status::unknown(COMPACTED);
                if !self.is_old {
                    status = ErrorCode::VersionCompacted.add_to(Status::unknown("another text"));
                    status.metadata_mut().insert(OLDEST_VERSION, self.oldest.into());
                }
                changes = VecDeque::from([Err(status)]);
            }
            Ok(((changes, Instant::now() + self.delay), (!self.is_old).then_some(after)))
        }

        async fn next((changes, due): &mut FakeChanges) -> Result<Option<WatchMessage>, Status> {
            sleep_until(*due).await;
            match changes.pop_front() {
                Some(message) => message.map(Some),
                None => pending().await,
            }
        }

        async fn reconnect(&mut self) -> Result<(), Error> {
            Ok(())
        }
    }

    /// The versions that are read; those up to which changes are missing are negative.
    async fn versions(manager: &mut FakeManager, position: u64, end: Option<u64>) -> Vec<i64> {
        let mut reader = ChangeReader::new(position, end);
        let mut read = Vec::new();
        while let Some(changes) = reader.next(manager).await.unwrap() {
            read.push(match changes {
                ReadChanges::Transaction(message) => message.version.unwrap().index as i64,
                ReadChanges::Compacted(version) => -(version as i64),
            });
            if end.is_none() {
                break;
            }
        }
        read
    }

    #[tokio::test(start_paused = true)]
    async fn busy_manager_has_the_time_that_it_needs() {
        for seconds in [0, 20] {
            let delay = Duration::from_secs(seconds);
            let mut manager = FakeManager { newest: 5, delay, ..FakeManager::default() };
            assert_eq!(versions(&mut manager, 1, Some(5)).await, [2, 3, 4], "after {seconds} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn restarted_manager_may_first_read_its_log() {
        let mut manager = FakeManager { newest: 1, timing: 5, ..FakeManager::default() };
        assert_eq!(versions(&mut manager, 9, None).await, [10]);
        let mut manager = FakeManager { newest: 1, ..FakeManager::default() };
        let mut reader = ChangeReader::new(9, None);
        let error = reader.next(&mut manager).await.unwrap_err().to_string();
        assert_eq!(error, "cluster not available: the manager still reads its log");
    }

    #[tokio::test(start_paused = true)]
    async fn manager_says_which_versions_it_has() {
        let new = || FakeManager { oldest: 96, newest: 100, ..FakeManager::default() };
        assert_eq!(newest(&mut new()).await.unwrap(), 100);
        let mut manager = new();
        assert_eq!(versions(&mut manager, 0, Some(100)).await, [-96, 97, 98, 99]);
        assert!(manager.calls <= 3, "{} calls", manager.calls);
    }

    #[tokio::test(start_paused = true)]
    async fn versions_of_an_earlier_manager_are_found() {
        let mut manager =
            FakeManager { oldest: 90, newest: 100, is_old: true, ..FakeManager::default() };
        assert_eq!(newest(&mut manager).await.unwrap(), 100);
        let read = versions(&mut manager, 0, Some(100)).await;
        assert_eq!(read, [-50, -75, -88, -94, 95, 96, 97, 98, 99]);
    }
}
