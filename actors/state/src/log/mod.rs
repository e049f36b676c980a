//! The write-ahead log: makes entries, hard states and snapshots durable before raft acknowledges them.
//!
//! The log treats their content as bytes. The file format and the rules of recovery are in
//! `docs/internals/design/log.md`.

use std::{cell::OnceCell, collections::VecDeque, mem, rc::Rc, time::Duration};

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, ResponseActFuture, SpawnHandle,
    WrapFuture,
};
use actors_runtime::{supervised, supervision::Incarnation};
use bytes::Bytes;
use tokio::sync::oneshot;

mod directory;
mod error;
mod logic;
mod offline;
mod recover;
mod requests;
mod reseal;
#[cfg(any(test, feature = "testing"))]
pub mod simulated;
mod snapshots;
#[cfg(test)]
mod tests;
mod traits;
mod write_ahead_log;

pub use error::{Action, Error};
pub use offline::{LogDamage, OfflineLog};
pub use traits::{Cipher, Disk, File};

/// Whether a directory with files of these names holds no log. It may hold incomplete files of an
/// interrupted initialization, which recovery removes.
pub fn is_uninitialized(names: Vec<String>) -> bool {
    let listing = logic::file_names::classify(names);
    listing.segments.is_empty() && listing.snapshots.is_empty() && listing.foreign.is_none()
}

use directory::LogDirectory;
use requests::{LogReply, LogRequest, LogState};
use snapshots::SnapshotFile;

/// The only writer of a raft directory. In production it has its own thread, because a sync blocks
/// everything on its thread.
pub struct Writer {
    directory: LogDirectory,
    options: Options,
    /// The failure that closed the log. It survives restarts of the actor.
    failure: Rc<OnceCell<Error>>,
    /// `None` while a request is running, which then owns the log.
    log: Option<LogState>,
    queue: VecDeque<LogRequest>,
    is_scheduled: bool,
    saving: Option<SpawnHandle>,
    idle_timer: Option<SpawnHandle>,
}

/// How the log is written. The defaults are for production.
#[derive(Debug, Clone)]
pub struct Options {
    /// The size of a segment, unless a single group needs more.
    pub segment_bytes: u64,
    /// How long the log must be idle before the durable mark is written.
    pub idle_mark_delay: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_bytes: 16 * 1024 * 1024, idle_mark_delay: Duration::from_millis(200) }
    }
}

/// One entry of the raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The index of the entry. Indexes have no gaps.
    pub index: u64,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// The kind of `data`.
    pub kind: EntryKind,
    /// The payload; may be empty.
    pub data: Bytes,
}

/// The kind of an entry's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// A request to the store.
    Normal,
    /// A membership change.
    ConfChange,
}

/// The state that raft must keep besides the entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// The latest term seen.
    pub term: u64,
    /// The member voted for in that term, 0 for none.
    pub vote: u64,
    /// The highest index that is known to be committed.
    pub commit: u64,
}

/// The member that owns a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogIdentity {
    /// The raft ID.
    pub raft_id: u64,
    /// The node ID.
    pub node_id: String,
    /// The cluster ID; empty while a new cluster has none.
    pub cluster_id: String,
}

/// The metadata of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot covers.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The members and the raft configuration at that entry, encoded by raft.
    pub membership: Bytes,
}

/// A snapshot to write. The objects are read one by one while the file is written.
pub struct Snapshot {
    /// Its metadata.
    pub info: SnapshotMeta,
    /// The objects of the store, each encoded by the store.
    pub objects: Box<dyn Iterator<Item = Bytes> + Send>,
}

/// The recovered state: everything that was acknowledged, and possibly complete writes that were not.
#[derive(Debug, Clone, Default)]
pub struct Recovered {
    /// The member that owns the log; `None` for a new directory, which needs [`Initialize`] next.
    pub member: Option<LogIdentity>,
    /// The hard state. `commit` is neither before the snapshot nor after the last entry.
    pub hard_state: HardState,
    /// The newest snapshot. [`ReadSnapshot`] returns its objects.
    pub snapshot: Option<SnapshotMeta>,
    /// The entries after the snapshot, without a gap.
    pub entries: Vec<Entry>,
}

/// Reads the directory, removes incomplete writes that were never acknowledged, and
/// prepares the log for appends.
///
/// This is the first request to every incarnation of the writer, and is repeated when raft restarts.
#[derive(Debug, Message)]
#[rtype(result = "Result<Recovered, Error>")]
pub struct Recover;

/// Starts the log of a new member, after [`Recover`] found none.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), Error>")]
pub struct Initialize(pub LogIdentity);

/// Appends entries and a hard state. The reply comes when both are durable. Replies have the order
/// of the requests.
///
/// The first entry replaces the entry with the same index and all entries after it. A follower
/// therefore removes a conflicting suffix by appending its replacement.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), Error>")]
pub struct Append {
    /// Consecutive entries; the first is at most one after the last of the log.
    pub entries: Vec<Entry>,
    /// The new hard state, if it has changed.
    pub hard_state: Option<HardState>,
}

/// Writes a snapshot that this member created. Appends continue in the meantime. The reply comes
/// when the snapshot is durable. If it cannot be written, the log continues without it.
#[derive(Message)]
#[rtype(result = "Result<(), Error>")]
pub struct SaveSnapshot(pub Snapshot);

/// Writes a snapshot from the leader. It replaces all entries, unless the log holds the snapshot's
/// last entry. Later requests wait for it.
#[derive(Message)]
#[rtype(result = "Result<(), Error>")]
pub struct InstallSnapshot(pub Snapshot);

/// Removes whole segments whose entries are all at or before `to` and in the newest snapshot,
/// and the snapshots before the newest.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), Error>")]
pub struct Compact {
    /// The last entry that is no longer needed.
    pub to: u64,
}

/// Encrypts one more file with the current key of the cipher. The reply says whether no file has an earlier
/// key any more. If the file cannot be copied, the log continues.
#[derive(Debug, Message)]
#[rtype(result = "Result<bool, Error>")]
pub struct Reseal;

/// Reads a chunk of the newest snapshot's objects.
#[derive(Debug, Message)]
#[rtype(result = "Result<SnapshotChunk, Error>")]
pub struct ReadSnapshot {
    /// Where the chunk begins; [`Cursor::default`] for the first one.
    pub from: Cursor,
}

/// A position between two chunks of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Cursor(u64);

/// Some objects of a snapshot, in the order they were written.
#[derive(Debug)]
pub struct SnapshotChunk {
    /// About a mebibyte of objects.
    pub objects: Vec<Bytes>,
    /// Where the next chunk begins; `None` after the last object.
    pub next: Option<Cursor>,
}

impl Writer {
    /// Returns the factory that supervision calls for each incarnation of the writer.
    ///
    /// A failure of the disk closes the log for all later incarnations too, because a restart does
    /// not repair a disk.
    pub fn factory(
        disk: impl Disk,
        cipher: impl Cipher,
        options: Options,
    ) -> impl FnMut(Incarnation) -> Self {
        let directory = LogDirectory::new(Rc::new(disk), Rc::new(cipher));
        let failure = Rc::new(OnceCell::new());
        move |_| Self {
            directory: directory.clone(),
            options: options.clone(),
            failure: failure.clone(),
            log: Some(LogState::NotRecovered),
            queue: VecDeque::new(),
            is_scheduled: false,
            saving: None,
            idle_timer: None,
        }
    }

    /// Queues a request and returns the future of its reply.
    fn enqueue<T: 'static>(
        &mut self,
        ctx: &mut Context<Self>,
        work: impl FnOnce(LogReply<T>) -> LogRequest,
    ) -> ResponseActFuture<Self, Result<T, Error>> {
        let (reply, answer) = oneshot::channel();
        self.queue.push_back(work(reply));
        self.schedule(ctx);
        // A repeated `Recover` cancels a snapshot that is being saved, and drops its reply.
        let answer = async { answer.await.unwrap_or(Err(Error::NotRecovered)) };
        Box::pin(answer.into_actor(self))
    }

    /// Runs the next request once the mailbox is empty, so that all waiting appends form one group.
    fn schedule(&mut self, ctx: &mut Context<Self>) {
        if !mem::replace(&mut self.is_scheduled, true) {
            ctx.spawn(async {}.into_actor(self).map(|(), writer, ctx| {
                writer.is_scheduled = false;
                writer.run_next(ctx);
            }));
        }
    }

    /// Runs the next request, unless one is running.
    fn run_next(&mut self, ctx: &mut Context<Self>) {
        if let Some(failure) = self.failure.get() {
            self.queue.drain(..).for_each(|work| work.reject(failure));
            return;
        }
        let Some(log) = self.log.take() else { return };
        match requests::next_request(&mut self.queue) {
            None => {
                self.schedule_idle_mark(ctx, &log);
                self.log = Some(log);
            }
            Some(LogRequest::Save(snapshot, reply)) if matches!(log, LogState::Open(_)) => {
                self.log = Some(log);
                self.save(ctx, snapshot, reply);
                self.schedule(ctx);
            }
            // The snapshot may have begun with the earlier key.
            Some(LogRequest::Reseal(reply)) if self.has_unrecorded_snapshot() => {
                self.log = Some(log);
                reply.send(Ok(false)).ok();
                self.schedule(ctx);
            }
            Some(work) => self.run(ctx, log, work),
        }
    }

    fn has_unrecorded_snapshot(&self) -> bool {
        self.saving.is_some() || self.queue.iter().any(|it| matches!(it, LogRequest::Cover(..)))
    }

    fn run(&mut self, ctx: &mut Context<Self>, log: LogState, work: LogRequest) {
        let outdated = matches!(work, LogRequest::Recover(_)).then(|| self.saving.take()).flatten();
        for spawned in outdated.into_iter().chain(self.idle_timer.take()) {
            ctx.cancel_future(spawned);
        }
        let (directory, segment_bytes) = (self.directory.clone(), self.options.segment_bytes);
        let done = async move { requests::run(&directory, segment_bytes, log, work).await };
        ctx.spawn(done.into_actor(self).map(|done, writer, ctx| {
            match done {
                Ok(log) => writer.log = Some(log),
                Err(failure) => writer.close(ctx, failure),
            }
            writer.schedule(ctx);
        }));
    }

    /// Writes a snapshot while the log accepts appends.
    fn save(&mut self, ctx: &mut Context<Self>, snapshot: Snapshot, reply: LogReply<()>) {
        if self.saving.is_some() {
            return LogRequest::Save(snapshot, reply).reject(&Error::SnapshotInProgress);
        }
        let directory = self.directory.clone();
        let saved = async move { SnapshotFile::save(&directory, snapshot).await };
        self.saving = Some(ctx.spawn(saved.into_actor(self).map(|saved, writer, ctx| {
            writer.saving = None;
            match saved {
                Ok(saved) => writer.queue.push_back(LogRequest::Cover(saved, reply)),
                Err(failure) => {
                    if !matches!(failure, Error::SnapshotFailed { .. }) {
                        writer.close(ctx, failure.clone());
                    }
                    reply.send(Err(failure)).ok();
                }
            }
            writer.schedule(ctx);
        })));
    }

    /// Starts the timer that writes the durable mark after an idle period.
    fn schedule_idle_mark(&mut self, ctx: &mut Context<Self>, log: &LogState) {
        let unmarked = matches!(log, LogState::Open(journal) if journal.needs_durable_mark());
        if unmarked && self.idle_timer.is_none() {
            self.idle_timer = Some(ctx.run_later(self.options.idle_mark_delay, |writer, ctx| {
                writer.idle_timer = None;
                writer.queue.push_back(LogRequest::Mark);
                writer.schedule(ctx);
            }));
        }
    }

    /// Closes the log: it writes nothing more, and answers every request with the failure.
    fn close(&mut self, ctx: &mut Context<Self>, failure: Error) {
        self.failure.get_or_init(|| failure);
        for spawned in self.saving.take().into_iter().chain(self.idle_timer.take()) {
            ctx.cancel_future(spawned);
        }
        if self.log.is_none() {
            self.log = Some(LogState::NotRecovered);
        }
    }
}

impl Actor for Writer {
    type Context = Context<Self>;
}

supervised!(Writer, mailbox = 1024);

impl Handler<Recover> for Writer {
    type Result = ResponseActFuture<Self, Result<Recovered, Error>>;

    fn handle(&mut self, _: Recover, ctx: &mut Context<Self>) -> Self::Result {
        self.enqueue(ctx, LogRequest::Recover)
    }
}

impl Handler<Initialize> for Writer {
    type Result = ResponseActFuture<Self, Result<(), Error>>;

    fn handle(&mut self, Initialize(member): Initialize, ctx: &mut Context<Self>) -> Self::Result {
        self.enqueue(ctx, |reply| LogRequest::Begin(member, reply))
    }
}

impl Handler<Append> for Writer {
    type Result = ResponseActFuture<Self, Result<(), Error>>;

    fn handle(&mut self, append: Append, ctx: &mut Context<Self>) -> Self::Result {
        self.enqueue(ctx, |reply| LogRequest::append(append, reply))
    }
}

impl Handler<SaveSnapshot> for Writer {
    type Result = ResponseActFuture<Self, Result<(), Error>>;

    fn handle(
        &mut self,
        SaveSnapshot(snapshot): SaveSnapshot,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        self.enqueue(ctx, |reply| LogRequest::Save(snapshot, reply))
    }
}

impl Handler<InstallSnapshot> for Writer {
    type Result = ResponseActFuture<Self, Result<(), Error>>;

    fn handle(
        &mut self,
        InstallSnapshot(snapshot): InstallSnapshot,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        self.enqueue(ctx, |reply| LogRequest::Install(snapshot, reply))
    }
}

impl Handler<Compact> for Writer {
    type Result = ResponseActFuture<Self, Result<(), Error>>;

    fn handle(&mut self, Compact { to }: Compact, ctx: &mut Context<Self>) -> Self::Result {
        self.enqueue(ctx, |reply| LogRequest::Compact(to, reply))
    }
}

impl Handler<Reseal> for Writer {
    type Result = ResponseActFuture<Self, Result<bool, Error>>;

    fn handle(&mut self, _: Reseal, ctx: &mut Context<Self>) -> Self::Result {
        self.enqueue(ctx, LogRequest::Reseal)
    }
}

impl Handler<ReadSnapshot> for Writer {
    type Result = ResponseActFuture<Self, Result<SnapshotChunk, Error>>;

    fn handle(
        &mut self,
        ReadSnapshot { from }: ReadSnapshot,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        self.enqueue(ctx, |reply| LogRequest::Read(from, reply))
    }
}
