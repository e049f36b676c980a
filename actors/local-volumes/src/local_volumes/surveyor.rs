//! The control loop that compares the copies of bound volumes on the nodes with their records, and has the nodes mark
//! them. One such round over all nodes is a *survey*.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use actors_runtime::supervision::ExponentialBackoff;
use actors_sessions::node_calls::NodeCalls;
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, WorkQueue, state_keys,
    },
    store::{Changes, View},
};
use futures_util::future::join_all;
use protocol::{
    id::{Id, NodeId},
    swarm::{LocalVolume, VolumeBinding},
};
use tokio::time::{Instant, timeout};

use super::logic::survey::{self, Answers, SurveyOutcome, triggers};

/// How long a node has to list its copies, and to mark them.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How many volumes one survey covers.
const SURVEYED_MAX: usize = 200;

/// The delays between the surveys of a volume that is not settled.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_secs(1), max: Duration::from_secs(15) };

/// What the surveyor does for a volume.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SurveyKey {
    /// Include the volume in the next survey.
    Ask(String),
    /// Store the outcome of its survey.
    Write(String),
}

/// The next survey of a volume that is not settled.
#[derive(Default)]
struct Retry {
    attempts: u32,
    /// `None` while that survey is queued or running.
    at: Option<Instant>,
}

/// Surveys the nodes under a new leader, when a node returns, when a copy is new or has moved, and while a task waits
/// for its data.
pub struct VolumeSurveyor {
    nodes: NodeCalls,
    /// The volumes for the next survey.
    wanted: BTreeSet<String>,
    /// The volumes that remain of the present round. It ends before `wanted` gets a turn, so that no volume starves.
    round: BTreeSet<String>,
    is_surveying: bool,
    /// The outcomes that are not written yet, by volume.
    outcomes: BTreeMap<String, SurveyOutcome>,
    retries: BTreeMap<String, Retry>,
}

impl VolumeSurveyor {
    /// Returns an idle surveyor.
    pub fn new(nodes: NodeCalls) -> Self {
        Self {
            nodes,
            wanted: BTreeSet::new(),
            round: BTreeSet::new(),
            is_surveying: false,
            outcomes: BTreeMap::new(),
            retries: BTreeMap::new(),
        }
    }

    /// Queues the outcomes of a survey for writing. A volume with changes is surveyed again, which also covers a write
    /// that fails or is outdated.
    fn finish_survey(&mut self, outcomes: Vec<SurveyOutcome>, queue: &mut WorkQueue<SurveyKey>) {
        self.is_surveying = false;

        for outcome in outcomes {
            let volume = outcome.volume.clone();
            if outcome.is_settled && !outcome.has_changes() {
                self.retries.remove(&volume);
                continue;
            }

            let retry = self.retries.entry(volume.clone()).or_default();
            retry.attempts = retry.attempts.saturating_add(1);
            retry.at = Some(Instant::now() + RETRY_BACKOFF.delay(retry.attempts));

            for (from, to) in &outcome.successors {
                tracing::info!(
                    volume,
                    from,
                    to,
                    "newest copy of local volume found on another node"
                );
            }
            if outcome.has_changes() {
                queue.enqueue([SurveyKey::Write(volume.clone())]);
                self.outcomes.insert(volume, outcome);
            }
        }
    }
}

/// Surveys all ready nodes at once.
async fn ask_nodes(nodes: &NodeCalls, view: &View, volumes: &[String]) -> Answers {
    let asked = view.nodes().filter(|node| survey::can_be_asked(node));
    let answers = asked.map(|node| async move {
        let copies = mark_and_list(nodes, view, &node.id, volumes).await?;
        Some((node.id.to_string(), copies))
    });

    join_all(answers).await.into_iter().flatten().collect()
}

/// Has a node make the marks that are due, and returns its copies as they are then.
async fn mark_and_list(
    nodes: &NodeCalls,
    view: &View,
    node: &NodeId,
    volumes: &[String],
) -> Option<Vec<LocalVolume>> {
    let list = async || nodes.find_volumes(view, node.as_str(), volumes, CALL_TIMEOUT).await.ok();
    let copies = list().await?;

    let marks: Vec<_> = copies.iter().filter_map(|copy| survey::due_mark(view, copy)).collect();
    if marks.is_empty() {
        return Some(copies);
    }

    let mark_all = async {
        for mark in marks {
            if let Err(error) = nodes.call(view, node, mark).await {
                tracing::warn!(node_id = %node, %error, "local volume not marked, retrying");
            }
        }
    };
    // The second listing shows which marks remain for the next survey.
    timeout(CALL_TIMEOUT, mark_all).await.ok();
    list().await
}

impl Reconciler for VolumeSurveyor {
    type Key = SurveyKey;

    const NAME: &'static str = "volume-surveyor";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<SurveyKey>) {
        if triggers::affects_all(view, changes) {
            queue.enqueue_all();
        }
        queue.enqueue(triggers::affected(view, changes).into_iter().map(SurveyKey::Ask));
    }

    /// Returns the volumes in one page of the bindings.
    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<SurveyKey> {
        state_keys::<VolumeBinding, _>(view, after, count, |key| {
            let volume = key.split_once('/').map_or(key, |(volume, _user)| volume);
            SurveyKey::Ask(volume.to_owned())
        })
    }

    /// Collects the volumes for the next survey, and passes the outcomes on to a transaction.
    fn plan(
        &mut self,
        _: &View,
        key: SurveyKey,
        reads_left: &mut usize,
    ) -> ReconcilePlan<SurveyKey> {
        *reads_left = reads_left.saturating_sub(1);

        let keys = match key {
            SurveyKey::Ask(volume) => {
                // Something has changed, so the back-off begins again.
                self.retries.remove(&volume);
                self.wanted.insert(volume);
                Vec::new()
            }
            SurveyKey::Write(_) => vec![key],
        };
        ReconcilePlan { keys, remaining: None }
    }

    /// Writes as many outcomes as fit into one transaction, and leaves the others for the next.
    fn reconcile(
        &mut self,
        mut keys: BTreeSet<SurveyKey>,
        context: ReconcileContext<'_, SurveyKey>,
    ) -> ReconcileFn<SurveyKey> {
        let mut outcomes = Vec::new();
        let mut writes = 0;
        while writes < survey::WRITES_MAX
            && let Some(SurveyKey::Write(volume)) = keys.pop_first()
        {
            let Some(outcome) = self.outcomes.remove(&volume) else { continue };
            writes += outcome.write_count();
            outcomes.push(outcome);
        }

        let ReconcileContext { now, mut random, .. } = context;
        Box::new(move |tx| {
            for outcome in outcomes {
                outcome.write(tx, now, &mut random)?;
            }
            Ok(keys)
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.retries.values().filter_map(|retry| retry.at).min()
    }

    fn on_timer(&mut self, _: &View, _: &mut WorkQueue<SurveyKey>) {
        for (volume, retry) in &mut self.retries {
            if retry.at.take_if(|at| *at <= Instant::now()).is_some() {
                self.wanted.insert(volume.clone());
            }
        }
    }

    /// Starts the next survey. Only one runs at a time.
    fn start_calls(&mut self, view: &View) -> Vec<ExternalCall<Self>> {
        if !self.is_surveying && self.round.is_empty() {
            self.round.append(&mut self.wanted);
        }
        if self.is_surveying || self.round.is_empty() {
            return Vec::new();
        }

        self.is_surveying = true;
        let volumes: Vec<_> = iter::from_fn(|| self.round.pop_first()).take(SURVEYED_MAX).collect();
        let nodes = self.nodes.clone();
        let view = view.clone();

        vec![Box::pin(async move {
            let answers = ask_nodes(&nodes, &view, &volumes).await;
            let outcomes =
                volumes.iter().map(|volume| survey::evaluate(&view, volume, &answers)).collect();

            let finish: FinishCall<Self> =
                Box::new(|surveyor, queue| surveyor.finish_survey(outcomes, queue));
            finish
        })]
    }
}
