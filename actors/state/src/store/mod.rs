//! The store: all cluster objects in memory. Readers get immutable views; writers run transactions,
//! which become log entries.

mod apply;
mod changes;
mod error;
mod handle;
mod memory;
mod projects;
mod restores;
mod snapshot;
mod speculative;
mod state;
mod subscribers;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod transaction;
mod upgrade;
mod view;
mod waiters;
mod watch_cache;

pub use self::{projects::project_key, state::state_key};
pub use apply::{ApplyError, SkippedAction, apply};
pub use changes::{Changes, ObjectChange};
pub use error::{Error, NotAllowed};
pub use handle::{CommittedState, Store, TransactError};
pub use memory::{
    CommittedEntry, EntryPayload, MemoryStore, ProposalRejected, Propose, ProposeMembershipChange,
    RaftEvent, RaftEvents,
};
pub use snapshot::{SnapshotError, ViewBuilder};
pub use subscribers::StoreEvent;
pub(crate) use transaction::ObjectWrite;
pub use transaction::{
    CHANGES_PER_TRANSACTION, SealedTransaction, TRANSACTION_BYTES_MAX, Transaction,
};
pub use view::View;
pub use waiters::NotWritten;
pub use watch_cache::{AppliedTransaction, TooOld, TransactionPage, WatchCache};
