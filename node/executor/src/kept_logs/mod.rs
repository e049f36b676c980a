//! Keeps the output of removed tasks on the disk of this node (`docs/internals/design/log-broker.md#kept-logs`).

mod files;
mod store;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque, future::ready, mem, path::PathBuf, rc::Rc, sync::Arc, time::Duration,
};

use actors_agent::agent::traits::{FinalOutput, KeptOutput, LogArchive, LogLine, LogOptions};
use actors_runtime::{environment::Clock, supervision::Tree};
use futures_util::{
    FutureExt, StreamExt,
    future::LocalBoxFuture,
    stream::{self, LocalBoxStream},
};
use node_os::{background::supervise, blocking::spawn_blocking, free_space::available_and_size};
use protocol::swarm::{DiscardLogsRequest, KeptLogSelector, LogOrigin};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};

use self::{
    files::{LogGap, PieceHead},
    store::LogStore,
};

/// The logs may take a fiftieth of their disk, and at most 2 GiB.
const SHARE_DIVISOR: u64 = 50;
const KEPT_BYTES_MAX: u64 = 2 << 30;

/// A log is divided into pieces of about this size, so that its end can stay while its beginning gives way.
const PIECE_BYTES: usize = 1 << 20;

/// What a line takes in its piece beside its data.
const LINE_OVERHEAD_BYTES: usize = 20;

/// How long the copy of a log may delay the removal of its task.
const COPY_TIMEOUT: Duration = Duration::from_secs(30);

const EXPIRY_INTERVAL: Duration = Duration::from_mins(10);

/// The kept logs of a node. Clones share them.
#[derive(Clone)]
pub struct KeptLogs {
    folder: PathBuf,
    clock: Arc<dyn Clock>,
    /// `None` until the folder is read.
    store: Arc<Mutex<Option<LogStore>>>,
}

impl KeptLogs {
    /// No other process may use `folder`, which is created when it is needed.
    pub fn new(folder: PathBuf, clock: Arc<dyn Clock>) -> Self {
        Self { folder, clock, store: Arc::default() }
    }

    /// Makes the deletion of old logs a child of `tree`.
    pub fn supervise(&self, tree: &Tree) {
        let logs = self.clone();
        supervise(tree, "log-sweeper", move || logs.clone().keep_expiring());
    }

    async fn keep_expiring(self) {
        loop {
            let now = self.clock.now().seconds;
            self.with_store(move |store| store.expire(now)).await;
            sleep(EXPIRY_INTERVAL).await;
        }
    }

    /// Runs some work on another thread. It is finished even if the caller is cancelled, so the store always knows its files.
    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut LogStore) -> T + Send + 'static,
    ) -> T {
        let mut store = self.store.clone().lock_owned().await;
        let folder = self.folder.clone();
        let open = move || {
            let disk_bytes = folder.ancestors().find_map(available_and_size).map(|[_, size]| size);
            let share = disk_bytes.filter(|size| *size > 0).map(|size| size / SHARE_DIVISOR);
            LogStore::open(folder, share.unwrap_or(KEPT_BYTES_MAX).min(KEPT_BYTES_MAX))
        };

        spawn_blocking(move || work(store.get_or_insert_with(open)))
            .await
            .expect("it does not panic")
    }

    async fn copy(self, origin: LogOrigin, output: FinalOutput) {
        let FinalOutput { mut lines, mut lost_until } = output;
        let kept_at = self.clock.now();
        let deadline = Instant::now() + COPY_TIMEOUT;
        let mut next =
            PieceHead { origin: origin.clone(), kept_at: kept_at.seconds, ..Default::default() };
        let mut piece = Vec::new();
        let mut piece_bytes = 0;

        loop {
            match timeout_at(deadline, lines.next()).await {
                Ok(None) => break,
                Ok(Some(Ok(line))) if Instant::now() < deadline => {
                    piece_bytes += line.data.len() + LINE_OVERHEAD_BYTES;
                    piece.push(line);
                }
                Ok(Some(_)) | Err(_) => {
                    lost_until = Some(kept_at);
                    break;
                }
            }

            if piece_bytes >= PIECE_BYTES {
                self.add_piece(next.clone(), mem::take(&mut piece)).await;
                next.number += 1;
                piece_bytes = 0;
            }
        }

        self.add_piece(next, piece).await;
        if let Some(until) = lost_until {
            self.with_store(move |store| store.note_gap(&origin, until)).await;
        }
    }

    async fn add_piece(&self, head: PieceHead, lines: Vec<LogLine>) {
        let (Some(first), Some(last)) = (lines.first(), lines.last()) else { return };
        let head = PieceHead { first_line_at: first.time, last_line_at: last.time, ..head };

        self.with_store(move |store| store.add(head, lines)).await;
    }

    /// Returns the wanted lines of a piece. One that is damaged, or has just given way, is a gap.
    async fn read_piece(self, head: PieceHead, options: LogOptions) -> Vec<KeptOutput> {
        let path = self.folder.join(head.file_name());
        let Ok(Ok(mut lines)) = spawn_blocking(move || files::read_lines(&path)).await else {
            return vec![KeptOutput::Gap {
                service_name: head.origin.service_name,
                until: head.last_line_at,
            }];
        };
        lines.retain(|line| options.includes(line.stream) && !options.is_too_old(line.time));

        let origin = Rc::new(head.origin);
        lines.into_iter().map(|line| KeptOutput::Line(origin.clone(), line)).collect()
    }

    fn read_task(
        self,
        mut pieces: Vec<PieceHead>,
        options: LogOptions,
    ) -> LocalBoxStream<'static, KeptOutput> {
        pieces.retain(|head| !options.is_too_old(head.last_line_at));
        let read = stream::iter(pieces).then(move |head| self.clone().read_piece(head, options));
        let output = read.flat_map(stream::iter);

        let Some(count) = options.tail else { return output.boxed_local() };
        let keep_last = move |mut last: VecDeque<KeptOutput>, next| {
            last.push_back(next);
            if last.len() as u64 > count {
                last.pop_front();
            }
            ready(last)
        };
        output.fold(VecDeque::new(), keep_last).map(stream::iter).flatten_stream().boxed_local()
    }
}

impl LogArchive for KeptLogs {
    fn keep(&self, origin: LogOrigin, output: FinalOutput) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.clone().copy(origin, output))
    }

    fn read(
        &self,
        selector: KeptLogSelector,
        options: LogOptions,
    ) -> LocalBoxStream<'static, KeptOutput> {
        let logs = self.clone();

        let opening = async move {
            let (mut gaps, tasks) =
                logs.with_store(move |store| (store.gaps(&selector), store.tasks(&selector))).await;
            gaps.retain(|gap| !options.is_too_old(gap.until));

            let gaps = gaps
                .into_iter()
                .map(|LogGap { service_name, until, .. }| KeptOutput::Gap { service_name, until });
            let lines =
                stream::iter(tasks).flat_map(move |pieces| logs.clone().read_task(pieces, options));
            stream::iter(gaps).chain(lines)
        };
        opening.flatten_stream().boxed_local()
    }

    fn discard(&self, request: DiscardLogsRequest) -> LocalBoxFuture<'static, Result<(), String>> {
        let logs = self.clone();
        let now = self.clock.now().seconds;

        Box::pin(async move {
            let outcome = logs.with_store(move |store| store.discard(request, now)).await;
            outcome.map_err(|error| {
                format!("cannot delete logs in {}: {error}", logs.folder.display())
            })
        })
    }
}
