//! Replays the committed transactions one by one, so that checkers see the store after each of
//! them.

use std::mem;

use actors::store::{Changes, TransactionPage, View, apply};
use protocol::objects::Interner;

use crate::cluster::Cluster;

/// A committed transaction.
#[derive(Clone, Debug)]
pub struct Transition {
    /// The store before it.
    pub before: View,
    /// The store after it.
    pub after: View,
    /// The objects that it has written.
    pub changes: Changes,
}

/// The store after the last transaction that was replayed.
#[derive(Default)]
pub struct Replay {
    view: View,
    interner: Interner,
    /// The log index up to which all transactions were replayed.
    index: u64,
}

impl Replay {
    /// The transactions that were committed since the last call. Those that no machine has in
    /// memory any more are missing. This happens only if all machines have restarted since.
    pub fn advance(&mut self, cluster: &Cluster) -> Vec<Transition> {
        let mut transitions = Vec::new();
        while let Some(page) = self.next_page(cluster) {
            for transaction in &page.transactions {
                let (index, actions) = (transaction.index(), transaction.actions().to_vec());
                let (after, changes, _) = apply(&self.view, index, actions, &mut self.interner);
                let before = mem::replace(&mut self.view, after.clone());
                transitions.push(Transition { before, after, changes });
            }
            self.index = page.up_to;
        }
        if let Some(newest) = cluster.newest_view().filter(|newest| newest.index() > self.index) {
            *self = Self { index: newest.index(), view: newest, interner: Interner::default() };
        }
        transitions
    }

    /// The next transactions, from the machine that knows most of them.
    fn next_page(&self, cluster: &Cluster) -> Option<TransactionPage> {
        let stores = cluster.machines().filter_map(|machine| machine.borrow().store());
        let pages = stores.filter_map(|store| store.watch_cache().after(self.index).ok());
        pages.filter(|page| page.up_to > self.index).max_by_key(|page| page.up_to)
    }
}

/// Objects and transactions for the tests of checkers.
#[cfg(test)]
pub(crate) mod testing {
    use std::sync::Arc;

    use actors::store::{Transaction, View};
    use prost_types::Timestamp;
    use protocol::{
        objects::{Node, Object, Service, Task, TaskState, TaskStatus},
        wire::{self, TaskSpec, node_status, service_spec::Mode},
    };

    use super::Transition;

    /// The distance between two transactions. It is so large that a node has not just changed.
    const DISTANCE: u64 = 1_000;

    /// Applies a transaction that creates these objects, or replaces those with the same IDs.
    pub(crate) fn write(
        before: &View,
        objects: impl IntoIterator<Item = impl Into<Object>>,
    ) -> Transition {
        let mut tx = Transaction::begin(before);
        for object in objects {
            let object: Object = object.into();
            match tx.get(object.kind(), object.id()) {
                Some(stored) => tx.update(object.with_meta(*stored.meta())).unwrap(),
                None => tx.create(object).unwrap(),
            }
        }
        let sealed = tx.seal(before.index() + DISTANCE, Timestamp::default());
        Transition { before: before.clone(), after: sealed.view, changes: sealed.changes }
    }

    /// A store with these objects.
    pub(crate) fn view(objects: impl IntoIterator<Item = impl Into<Object>>) -> View {
        write(&View::default(), objects).after
    }

    /// A task of the service `s` on the node `n`, with its desired and observed state.
    pub(crate) fn task(id: &str, slot: u64, desired: TaskState, state: TaskState) -> Task {
        Task {
            id: id.into(),
            service_id: "s".into(),
            node_id: "n".into(),
            slot,
            desired_state: desired,
            status: TaskStatus { state, ..TaskStatus::default() },
            ..Task::default()
        }
    }

    /// The service `s`. The revision distinguishes the specs of its tasks.
    pub(crate) fn service(mode: Mode, revision: u64) -> Service {
        let task = Some(TaskSpec { force_update: revision, ..TaskSpec::default() });
        let spec = wire::ServiceSpec { task, mode: Some(mode), ..Default::default() };
        wire::Service { id: "s".to_owned(), spec: Some(spec), ..Default::default() }.into()
    }

    /// The same task with the spec of a revision.
    pub(crate) fn of_revision(revision: u64, task: Task) -> Task {
        let spec = Arc::new(TaskSpec { force_update: revision, ..TaskSpec::default() });
        Task { spec, ..task }
    }

    /// The node `n`, which is ready.
    pub(crate) fn node() -> Node {
        let state = node_status::State::Ready.into();
        let status = Some(wire::NodeStatus { state, ..Default::default() });
        wire::Node { id: "n".to_owned(), status, ..Default::default() }.into()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::{
        oracle::Oracle,
        run::simulate,
        trace::{Filter, Trace},
        workload,
    };

    #[test]
    fn transactions_are_replayed_one_by_one() {
        simulate(async || {
            let cluster = Cluster::new(1, 1, Trace::new(Filter::default()));
            cluster.start_all().await;
            let store = loop {
                sleep(Duration::from_millis(10)).await;
                if let Some((store, _)) = cluster.leader() {
                    break store;
                }
            };
            let (oracle, mut replay) = (Oracle::default(), Replay::default());
            for name in ["first", "second"] {
                workload::create(&cluster, &oracle, &store, name.to_owned()).await;
            }
            let transitions = replay.advance(&cluster);
            let created = transitions.iter().flat_map(|one| one.changes.services.keys());
            let created: Vec<_> = created.map(ToString::to_string).collect();
            assert_eq!(created, ["first", "second"]);
            let last = transitions.last().map(|last| last.after.index());
            assert_eq!(last, Some(store.view().index()));
            assert!(replay.advance(&cluster).is_empty());
        });
    }
}
