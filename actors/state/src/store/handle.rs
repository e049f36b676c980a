//! The handle on the store: reads without waiting, writes as transactions.

use std::{future::Future, sync::Arc};

use actors_runtime::supervision::{Address, Recipient, TrySendError};
use arc_swap::ArcSwap;
use tokio::sync::{Semaphore, oneshot};

use super::{
    Transaction, View, WatchCache,
    memory::{MemoryStore, Subscribe, Transact},
    subscribers::StoreEvent,
    waiters::{NotWritten, TransactionOutcome, TransactionWaiter},
};

/// How many transactions of all callers may be in flight. Further callers wait.
pub(super) const TRANSACTIONS_MAX: usize = 1024;

/// The committed state, for readers on any thread: the newest view and the last transactions.
/// Clones share it. It survives restarts of the store actor and never goes back.
#[derive(Clone, Default)]
pub struct CommittedState {
    view: Arc<ArcSwap<View>>,
    watch_cache: WatchCache,
}

impl CommittedState {
    /// The newest committed view.
    pub fn view(&self) -> View {
        View::clone(&self.view.load())
    }

    /// The last transactions.
    pub fn watch_cache(&self) -> &WatchCache {
        &self.watch_cache
    }

    /// Publishes a view, unless a newer one is already published. A restarted store applies old
    /// entries again.
    pub(super) fn publish(&self, view: &View) {
        if view.index() >= self.view.load().index() {
            self.view.store(Arc::new(view.clone()));
        }
    }
}

/// A handle on the store. Clones share the store and its transaction limit.
#[derive(Clone)]
pub struct Store {
    published: CommittedState,
    memory: Address<MemoryStore>,
    permits: Arc<Semaphore>,
}

/// Why a transaction failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactError<E> {
    /// The closure returned an error. Nothing was written.
    #[error("{0}")]
    Aborted(E),
    /// The transaction is not committed and never will be. Retrying is safe.
    #[error("transaction not committed: {0}")]
    NotWritten(NotWritten),
    /// The transaction was proposed and may still be committed: leadership changed before its
    /// outcome was known.
    #[error("transaction outcome unknown: it may have been committed")]
    OutcomeUnknown,
    /// The transaction does not fit into one log entry. Nothing was written.
    #[error("transaction too large: {bytes} bytes, limit {}", super::TRANSACTION_BYTES_MAX)]
    TooLarge {
        /// Its encoded size.
        bytes: usize,
    },
}

impl Store {
    /// Creates a handle on the store actor, which publishes to `published`.
    pub fn new(memory: Address<MemoryStore>, published: CommittedState) -> Self {
        Self { published, memory, permits: Arc::new(Semaphore::new(TRANSACTIONS_MAX)) }
    }

    /// The newest committed view. Takes no lock and never waits.
    pub fn view(&self) -> View {
        self.published.view()
    }

    /// The last transactions. The view includes a transaction before the cache does.
    pub fn watch_cache(&self) -> &WatchCache {
        self.published.watch_cache()
    }

    /// Runs `decide` on the speculative state. Resolves when everything that the transaction read
    /// and wrote is committed and applied on this manager.
    ///
    /// The closure runs on the store's thread and must not block. A transaction without changes is
    /// not proposed. Dropping the future does not cancel the transaction.
    pub fn transact<T, E, F>(
        &self,
        decide: F,
    ) -> impl Future<Output = Result<T, TransactError<E>>> + Send + use<T, E, F>
    where
        F: FnOnce(&mut Transaction) -> Result<T, E> + Send + 'static,
        T: Send + 'static,
        E: Send + 'static,
    {
        let (memory, permits) = (self.memory.clone(), self.permits.clone());
        async move {
            let permit = permits.acquire_owned().await.expect("the entrance is never closed");
            let (answer, answered) = oneshot::channel();
            let run = Box::new(move |transaction: &mut Transaction| {
                let decision = decide(transaction);
                let wanted = decision.is_ok();
                let settle = move |outcome| {
                    if injected_bug!(PermitLeaked) && outcome != TransactionOutcome::Committed {
                        permit.forget();
                        return drop(answer.send(transaction_result(decision, outcome)));
                    }
                    answer.send(transaction_result(decision, outcome)).ok();
                    drop(permit);
                };
                (wanted, TransactionWaiter::new(settle))
            });
            // The outcome arrives over the channel. If the closure never runs, its sender is
            // dropped: this manager is not the leader, or the store is full or has stopped.
            memory.try_send(Transact { run }).ok();
            answered.await.unwrap_or(Err(TransactError::NotWritten(NotWritten::NotLeader)))
        }
    }

    /// The number of transactions in flight.
    #[cfg(any(test, feature = "testing"))]
    pub fn transactions_in_flight(&self) -> usize {
        TRANSACTIONS_MAX - self.permits.available_permits()
    }

    /// Sends committed changes to `subscriber`, starting with a resync. A second subscription with
    /// the same name replaces the first. A subscription ends when its actor fails.
    ///
    /// # Panics
    ///
    /// If the store's mailbox is full. It has room for more subscriptions than a manager makes.
    pub fn subscribe(&self, name: &'static str, subscriber: Recipient<StoreEvent>) {
        match self.memory.try_send(Subscribe { name, subscriber }) {
            Ok(()) | Err(TrySendError::Closed(_)) => {}
            Err(TrySendError::Full(_)) => panic!("no room for the subscription of {name}"),
        }
    }
}

/// Returns the result for the caller of a transaction.
pub(super) fn transaction_result<T, E>(
    decision: Result<T, E>,
    outcome: TransactionOutcome,
) -> Result<T, TransactError<E>> {
    match outcome {
        TransactionOutcome::Committed => decision.map_err(TransactError::Aborted),
        TransactionOutcome::NotWritten(reason) => Err(TransactError::NotWritten(reason)),
        TransactionOutcome::OutcomeUnknown => Err(TransactError::OutcomeUnknown),
        TransactionOutcome::TooLarge { bytes } => Err(TransactError::TooLarge { bytes }),
    }
}
