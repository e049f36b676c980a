//! Lets clients follow the store: the changes of each transaction, once and in order, from any
//! version that the log still contains. A watch that is too slow ends with the version to resume
//! from.

mod logic;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, sync::Arc};

use actors_runtime::supervision::Recipient;
use protocol::wire::{Version, WatchMessage, WatchRequest};

use self::logic::WatchSelector;
pub use self::logic::encoded::EncodedWatchMessage;
use crate::{
    raft::{LogPage, ReadCommitted},
    store::{AppliedTransaction, Store, TooOld, TransactionPage, WatchCache},
};

/// Why a watch cannot start or continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An entry names no kind of object.
    #[error("no kind of object specified")]
    NoKind,
    /// An entry selects no known action.
    #[error("unrecognized action")]
    UnknownAction,
    /// An entry has two filters of the same kind.
    #[error("conflicting filters specified")]
    ConflictingFilters,
    /// The version to resume from is in the future.
    #[error("versions are out of order")]
    OutOfOrder,
    /// The log no longer contains the version to resume from, but this one and all later ones.
    #[error("requested index is unavailable due to compaction")]
    Compacted(u64),
    /// The watch cache no longer contains the next transaction.
    #[error("the watch fell behind: resume it from version {0}")]
    TooOld(u64),
    /// The raft actor has stopped. A new watch reaches its next incarnation.
    #[error("raft: failed to process the request: node is stopped")]
    Stopped,
}

/// A watch. It reads at its own pace, on the thread that polls it.
pub struct Watch {
    selection: WatchSelector,
    watch_cache: WatchCache,
    log: Recipient<ReadCommitted>,
    resumed_from: u64,
    /// All selected changes up to this version were sent.
    position: u64,
    /// Whether the watch cache has contained the next transaction before. Until then the watch may
    /// read the log.
    is_live: bool,
    /// Transactions that were read and not sent yet. They end at `read_to`.
    page: VecDeque<Arc<AppliedTransaction>>,
    read_to: u64,
}

impl Watch {
    /// Starts after the version in the request, or at the current one.
    pub fn start(
        store: &Store,
        log: Recipient<ReadCommitted>,
        request: &WatchRequest,
    ) -> Result<Self, Error> {
        let selection = WatchSelector::of(request)?;
        let now = store.view().index();
        let position = request.resume_from.map_or(now, |version| version.index);
        if position > now {
            return Err(Error::OutOfOrder);
        }
        Ok(Self {
            selection,
            watch_cache: store.watch_cache().clone(),
            log,
            resumed_from: position,
            position,
            is_live: false,
            page: VecDeque::new(),
            read_to: position,
        })
    }

    /// The first message: no changes, but the version after which they begin.
    pub fn first_message(&self) -> WatchMessage {
        let version = Some(Version { index: self.resumed_from });
        WatchMessage { events: Vec::new(), version }
    }

    /// Waits for the next transaction with a selected change.
    pub async fn next(&mut self) -> Result<WatchMessage, Error> {
        self.next_as(WatchSelector::message).await
    }

    /// The same for a message that is only sent on.
    pub async fn next_encoded(&mut self) -> Result<EncodedWatchMessage, Error> {
        self.next_as(WatchSelector::encoded).await
    }

    async fn next_as<M>(
        &mut self,
        message: fn(&WatchSelector, &AppliedTransaction) -> Option<M>,
    ) -> Result<M, Error> {
        loop {
            while let Some(applied) = self.page.pop_front() {
                self.position = applied.index();
                if let Some(message) = message(&self.selection, &applied) {
                    return Ok(message);
                }
            }
            self.position = self.read_to;
            self.watch_cache.changed(self.position).await;
            self.read().await?;
        }
    }

    /// Reads the next transactions.
    async fn read(&mut self) -> Result<(), Error> {
        match self.watch_cache.after(self.position) {
            Ok(TransactionPage { transactions, up_to }) => {
                self.is_live = true;
                (self.page, self.read_to) = (transactions.into(), up_to);
                Ok(())
            }
            Err(TooOld) if self.is_live => Err(Error::TooOld(self.position)),
            Err(TooOld) => self.read_log().await,
        }
    }

    /// Reads transactions from the log that the watch cache no longer contains.
    async fn read_log(&mut self) -> Result<(), Error> {
        let from = self.position + 1;
        let LogPage { first_index: begins, entries } =
            self.log.send(ReadCommitted { from }).await.map_err(|_| Error::Stopped)?;
        // The watch cache contains all applied transactions after this one. The log may contain
        // entries that are not applied yet.
        let to = self.watch_cache.oldest_index();
        let entries: Vec<_> = entries.into_iter().take_while(|entry| entry.index <= to).collect();
        if begins > from {
            let is_first = self.position == self.resumed_from;
            let compacted = Error::Compacted(begins - 1);
            return Err(if is_first { compacted } else { Error::TooOld(self.position) });
        }
        self.read_to = entries.last().ok_or(Error::Stopped)?.index;
        self.page = entries.into_iter().map(AppliedTransaction::from_log).map(Arc::new).collect();
        Ok(())
    }
}
