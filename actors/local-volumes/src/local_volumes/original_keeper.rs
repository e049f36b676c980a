//! The control loop that has nodes take the steps which are due for the originals of moved folders.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actors_sessions::node_calls::NodeCalls;
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, WorkQueue, state_keys,
    },
    store::{Changes, View, state_key},
};
use protocol::{
    id::{Id, NodeId},
    swarm::{FolderOriginal, folder_original::Step},
};
use tokio::time::{Instant, timeout};

use super::logic::originals;

/// How long a node has for one step.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a step that is still due is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Asks for one step at a time. Its keys are those of the originals in the store.
pub struct OriginalKeeper {
    nodes: NodeCalls,
    /// The originals whose steps wait for their turn.
    wanted: BTreeSet<String>,
    is_calling: bool,
    /// The answers that are not written yet.
    answers: BTreeMap<String, StepAnswer>,
    /// The originals to examine again at `retry_at`.
    retries: BTreeSet<String>,
    retry_at: Option<Instant>,
}

struct StepAnswer {
    asked: FolderOriginal,
    answer: FolderOriginal,
}

impl OriginalKeeper {
    /// Returns an idle loop.
    pub fn new(nodes: NodeCalls) -> Self {
        Self {
            nodes,
            wanted: BTreeSet::new(),
            is_calling: false,
            answers: BTreeMap::new(),
            retries: BTreeSet::new(),
            retry_at: None,
        }
    }

    fn retry_later(&mut self, key: String) {
        self.retries.insert(key);
        self.retry_at.get_or_insert_with(|| Instant::now() + RETRY_INTERVAL);
    }

    /// Queues an answer for writing. The original is examined again later, which also covers a write that fails.
    fn finish_call(
        &mut self,
        key: String,
        answer: Option<StepAnswer>,
        queue: &mut WorkQueue<String>,
    ) {
        self.is_calling = false;
        self.retry_later(key.clone());

        if let Some(answer) = answer {
            self.answers.insert(key.clone(), answer);
            queue.enqueue([key]);
        }
    }
}

fn node_of(key: &str) -> &str {
    key.split_once('/').map_or("", |(_volume, node)| node)
}

/// Has a node take the step that is due for an original. Returns `None` if that must be tried again.
async fn ask_node(calls: &NodeCalls, view: &View, key: &str) -> Option<StepAnswer> {
    let asked: FolderOriginal = view.state(key)?;
    let node_id = NodeId::from(node_of(key));

    let call = Box::pin(calls.call(view, &node_id, asked.clone()));
    match timeout(CALL_TIMEOUT, call).await.ok()? {
        Ok(answer) => Some(StepAnswer { asked, answer: *answer? }),
        Err(error) => {
            tracing::warn!(%node_id, path = asked.old_path(), %error, "moved folder not settled, retrying");
            None
        }
    }
}

impl Reconciler for OriginalKeeper {
    type Key = String;

    const NAME: &'static str = "original-keeper";

    fn on_changes(&mut self, _: &View, changes: &Changes, queue: &mut WorkQueue<String>) {
        let changed = changes.resources.keys().filter_map(state_key::<FolderOriginal>);
        queue.enqueue(changed.map(str::to_owned));
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
        state_keys::<FolderOriginal, _>(view, after, count, str::to_owned)
    }

    /// Passes an answer on to a transaction, as well as an original whose node was removed. Collects the due steps.
    fn plan(&mut self, view: &View, key: String, reads_left: &mut usize) -> ReconcilePlan<String> {
        *reads_left = reads_left.saturating_sub(1);
        let mut plan = ReconcilePlan { keys: Vec::new(), remaining: None };

        let original = view.state::<FolderOriginal>(&key);
        let is_due = original.as_ref().is_some_and(|original| original.due() != Step::Done);
        let is_orphaned = original.is_some() && view.node(&node_of(&key).into()).is_none();

        if self.answers.contains_key(&key) || is_orphaned {
            plan.keys.push(key);
        } else if is_due && originals::can_take_steps(view, node_of(&key)) {
            self.wanted.insert(key);
        } else if is_due {
            self.retry_later(key);
        }
        plan
    }

    fn reconcile(
        &mut self,
        mut keys: BTreeSet<String>,
        _: ReconcileContext<'_, String>,
    ) -> ReconcileFn<String> {
        let key = keys.pop_first().unwrap_or_default();
        let answered = self.answers.remove(&key);

        Box::new(move |tx| {
            if let Some(StepAnswer { asked, answer }) = answered {
                originals::record_answer(tx, &key, &asked, answer)?;
            } else if tx.node(&node_of(&key).into()).is_none() {
                tx.remove_state::<FolderOriginal>(&key)?;
            }
            Ok(keys)
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.retry_at
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<String>) {
        self.retry_at = None;
        queue.enqueue(mem::take(&mut self.retries));
    }

    fn start_calls(&mut self, view: &View) -> Vec<ExternalCall<Self>> {
        if self.is_calling {
            return Vec::new();
        }
        let Some(key) = self.wanted.pop_first() else { return Vec::new() };

        self.is_calling = true;
        let nodes = self.nodes.clone();
        let view = view.clone();

        vec![Box::pin(async move {
            let answer = ask_node(&nodes, &view, &key).await;

            let finish: FinishCall<Self> =
                Box::new(|keeper, queue| keeper.finish_call(key, answer, queue));
            finish
        })]
    }
}
