//! The requests to the writer: queued, run one after the other, and answered.

use std::collections::VecDeque;

use tokio::sync::oneshot;

use super::{
    Append, Cursor, Error, LogIdentity, Recovered, Snapshot, SnapshotChunk,
    directory::LogDirectory, logic::record::LogRecord, recover::recover, reseal,
    snapshots::SnapshotFile, write_ahead_log::WriteAheadLog,
};

/// The size at which no further request joins a group. A single request may be larger.
const GROUP_BYTES: usize = 4 * 1024 * 1024;

/// The channel for a reply. The caller may no longer wait for it.
pub(super) type LogReply<T> = oneshot::Sender<Result<T, Error>>;

/// One request with the channel for its reply.
pub(super) enum LogRequest {
    Recover(LogReply<Recovered>),
    Begin(LogIdentity, LogReply<()>),
    Append {
        records: Vec<LogRecord>,
        replies: Vec<LogReply<()>>,
    },
    Save(Snapshot, LogReply<()>),
    Install(Snapshot, LogReply<()>),
    /// A snapshot that was written in the background is durable.
    Cover(SnapshotFile, LogReply<()>),
    Compact(u64, LogReply<()>),
    Read(Cursor, LogReply<SnapshotChunk>),
    Reseal(LogReply<bool>),
    Mark,
}

/// The state of the log in this incarnation of the writer.
pub(super) enum LogState {
    NotRecovered,
    Empty,
    Open(Box<WriteAheadLog>),
}

impl LogRequest {
    /// Converts an [`Append`] to a request.
    pub(super) fn append(append: Append, reply: LogReply<()>) -> Self {
        let Append { entries, hard_state } = append;
        let mut records: Vec<_> = entries.into_iter().map(LogRecord::Entry).collect();
        records.extend(hard_state.map(LogRecord::HardState));
        Self::Append { records, replies: vec![reply] }
    }

    /// Answers the request with an error.
    pub(super) fn reject(self, error: &Error) {
        match self {
            Self::Recover(reply) => answer(Err(error.clone()), reply),
            Self::Begin(_, reply)
            | Self::Save(_, reply)
            | Self::Install(_, reply)
            | Self::Cover(_, reply)
            | Self::Compact(_, reply) => answer(Err(error.clone()), reply),
            Self::Append { replies, .. } => {
                replies.into_iter().for_each(|reply| answer(Err(error.clone()), reply));
            }
            Self::Read(_, reply) => answer(Err(error.clone()), reply),
            Self::Reseal(reply) => answer(Err(error.clone()), reply),
            Self::Mark => {}
        }
    }
}

/// Takes the next request from the queue. Consecutive appends become one group.
pub(super) fn next_request(queue: &mut VecDeque<LogRequest>) -> Option<LogRequest> {
    let mut work = queue.pop_front()?;
    if let LogRequest::Append { records, replies } = &mut work {
        let mut bytes = size(records);
        while let Some(LogRequest::Append { records: more, replies: answers }) = queue
            .pop_front_if(|next| matches!(next, LogRequest::Append { .. }) && bytes < GROUP_BYTES)
        {
            bytes += size(&more);
            records.extend(more);
            replies.extend(answers);
        }
    }
    Some(work)
}

/// Runs a request and answers it. Returns the log, or the failure that closed it.
pub(super) async fn run(
    directory: &LogDirectory,
    segment_bytes: u64,
    log: LogState,
    work: LogRequest,
) -> Result<LogState, Error> {
    match (log, work) {
        (_, LogRequest::Recover(reply)) => {
            let (log, outcome) = match recover(directory, segment_bytes).await {
                Ok(None) => (LogState::Empty, Ok(Recovered::default())),
                Ok(Some((journal, recovered))) => (LogState::Open(journal.into()), Ok(recovered)),
                Err(error) => (LogState::NotRecovered, Err(error)),
            };
            finish(outcome, reply).map(|()| log)
        }
        (LogState::Empty, LogRequest::Begin(member, reply)) => {
            let (log, outcome) =
                match WriteAheadLog::initialize(directory.clone(), segment_bytes, member).await {
                    Ok(journal) => (LogState::Open(journal.into()), Ok(())),
                    Err(error) => (LogState::Empty, Err(error)),
                };
            finish(outcome, reply).map(|()| log)
        }
        (LogState::Open(mut journal), work) => {
            run_open(directory, &mut journal, work).await.map(|()| LogState::Open(journal))
        }
        (log @ LogState::NotRecovered, work) => {
            work.reject(&Error::NotRecovered);
            Ok(log)
        }
        (log @ LogState::Empty, work) => {
            work.reject(&Error::NotInitialized);
            Ok(log)
        }
    }
}

async fn run_open(
    directory: &LogDirectory,
    journal: &mut WriteAheadLog,
    work: LogRequest,
) -> Result<(), Error> {
    match work {
        LogRequest::Append { records, mut replies } => {
            if injected_bug!(AcknowledgeBeforeSync) {
                replies.drain(..).for_each(|reply| answer(Ok(()), reply));
            }
            let outcome = match records.is_empty() {
                true => Ok(()),
                false => journal.append(records).await,
            };
            for reply in replies {
                answer(outcome.clone(), reply);
            }
            outcome
        }
        LogRequest::Install(snapshot, reply) => {
            let outcome = match SnapshotFile::write(directory, snapshot).await {
                Ok(saved) => journal.record_snapshot(saved).await,
                Err(error) => Err(error),
            };
            finish(outcome, reply)
        }
        LogRequest::Cover(saved, reply) => finish(journal.record_snapshot(saved).await, reply),
        LogRequest::Compact(to, reply) => finish(journal.compact(to).await, reply),
        LogRequest::Read(from, reply) => finish(journal.read(from), reply),
        LogRequest::Reseal(reply) => finish(reseal::next_file(journal).await, reply),
        LogRequest::Mark => journal.write_durable_mark().await,
        LogRequest::Begin(_, reply) => finish(Err(Error::AlreadyInitialized), reply),
        LogRequest::Recover(_) | LogRequest::Save(..) => unreachable!("taken care of before"),
    }
}

/// Sends the reply. Returns the failure if the log cannot be used after it.
fn finish<T>(outcome: Result<T, Error>, reply: LogReply<T>) -> Result<(), Error> {
    let failure = match &outcome {
        Err(failure @ Error::Io { .. }) => Err(failure.clone()),
        Ok(_) | Err(_) => Ok(()),
    };
    answer(outcome, reply);
    failure
}

fn answer<T>(outcome: Result<T, Error>, reply: LogReply<T>) {
    reply.send(outcome).ok();
}

fn size(records: &[LogRecord]) -> usize {
    let bytes = |record: &LogRecord| match record {
        LogRecord::Entry(entry) => entry.data.len(),
        LogRecord::HardState(_) | LogRecord::Member(_) | LogRecord::Snapshot(_) => 0,
    };
    records.iter().map(bytes).sum()
}
