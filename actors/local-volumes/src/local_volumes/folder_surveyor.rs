//! The control loop that asks the nodes for newer data of projects, after a restore or a repair of the managers.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actors_sessions::node_calls::NodeCalls;
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, WorkQueue, project_keys,
    },
    store::{Changes, View, project_key},
};
use futures_util::future::join_all;
use protocol::{id::Id, objects::Node, swarm::LocalVolume};
use tokio::time::Instant;

use super::logic::{
    restored_folders,
    survey::{Answers, can_be_asked},
};

/// How long a node has to list its copies.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the nodes are asked while any has not reported.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Surveys the nodes for each restored project. Its key is the name of that project.
pub struct FolderSurveyor {
    nodes: NodeCalls,
    /// The projects for the next survey.
    wanted: BTreeSet<String>,
    /// The project of the last survey. The others get their turns before it is surveyed again.
    last_project: String,
    is_surveying: bool,
    /// The answers that are not written yet, by project.
    answers: BTreeMap<String, Answers>,
    /// The projects to examine again at `retry_at`.
    retries: BTreeSet<String>,
    retry_at: Option<Instant>,
}

impl FolderSurveyor {
    /// Returns an idle surveyor.
    pub fn new(nodes: NodeCalls) -> Self {
        Self {
            nodes,
            wanted: BTreeSet::new(),
            last_project: String::new(),
            is_surveying: false,
            answers: BTreeMap::new(),
            retries: BTreeSet::new(),
            retry_at: None,
        }
    }

    /// Queues the answers for writing. The project is examined again later, which also covers a write that fails.
    fn finish_survey(&mut self, project: String, answers: Answers, queue: &mut WorkQueue<String>) {
        self.is_surveying = false;
        self.answers.insert(project.clone(), answers);
        self.retries.insert(project.clone());
        self.retry_at.get_or_insert_with(|| Instant::now() + RETRY_INTERVAL);

        queue.enqueue([project]);
    }
}

/// Asks the ready nodes that have not reported on a project, all at once.
async fn ask_nodes(calls: &NodeCalls, view: &View, project: &str) -> Answers {
    let progress = restored_folders::progress(view, project).unwrap_or_default();
    let nodes = view
        .nodes()
        .filter(|node| can_be_asked(node) && restored_folders::lacks_report_of(&progress, node));

    let names = &restored_folders::names_to_search(view, project);
    let answers = nodes.map(|node| async move {
        let copies = ask_node(calls, view, node, project, names).await?;
        Some((node.id.to_string(), copies))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

/// Returns the volumes with these `names` on a node, and its other volumes and notes of a project. `None` if it fails to answer.
async fn ask_node(
    calls: &NodeCalls,
    view: &View,
    node: &Node,
    project: &str,
    names: &[String],
) -> Option<Vec<LocalVolume>> {
    let mut copies = Vec::new();
    if !names.is_empty() {
        copies = calls.find_volumes(view, node.id.as_str(), names, CALL_TIMEOUT).await.ok()?;
    }
    if !node.program().has_extensions() {
        return Some(copies);
    }

    let asked = vec![node.id.clone()];
    let (listed, errors) = calls.find_project_data(view, asked, project, CALL_TIMEOUT).await;
    copies.extend(listed.into_iter().filter(|copy| !names.contains(&copy.name)));

    errors.is_empty().then_some(copies)
}

impl Reconciler for FolderSurveyor {
    type Key = String;

    const NAME: &'static str = "folder-surveyor";

    /// Only a restore gives this loop work, and a new leader finds that in its scan. But a deployment stores the record as it
    /// was at its plan, which can take a survey back.
    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<String>) {
        if view.is_after_restore() {
            queue.enqueue(changes.resources.keys().filter_map(project_key).map(str::to_owned));
        }
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
        project_keys(view, after, count)
    }

    /// Passes a project with answers on to a transaction, and collects the others for a survey.
    fn plan(
        &mut self,
        view: &View,
        project: String,
        reads_left: &mut usize,
    ) -> ReconcilePlan<String> {
        *reads_left = reads_left.saturating_sub(1);
        if self.answers.contains_key(&project) {
            return ReconcilePlan { keys: vec![project], remaining: None };
        }

        let progress = restored_folders::progress(view, &project).unwrap_or_default();
        if progress.is_waiting || !progress.silent_node_ids.is_empty() {
            self.wanted.insert(project);
        }
        ReconcilePlan { keys: Vec::new(), remaining: None }
    }

    /// Writes the answers for one project, because that can change all its services.
    fn reconcile(
        &mut self,
        mut projects: BTreeSet<String>,
        context: ReconcileContext<'_, String>,
    ) -> ReconcileFn<String> {
        let answered = projects.pop_first().and_then(|project| self.answers.remove_entry(&project));

        let ReconcileContext { now, mut random, .. } = context;
        Box::new(move |tx| {
            if let Some((project, answers)) = answered {
                restored_folders::record_answers(tx, &project, &answers, now, &mut random)?;
            }
            Ok(projects)
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.retry_at
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<String>) {
        self.retry_at = None;
        queue.enqueue(mem::take(&mut self.retries));
    }

    /// Starts the survey for the next project. Only one runs at a time.
    fn start_calls(&mut self, view: &View) -> Vec<ExternalCall<Self>> {
        if self.is_surveying {
            return Vec::new();
        }
        let next = self.wanted.iter().find(|project| **project > self.last_project);
        let Some(project) = next.or(self.wanted.first()).cloned() else { return Vec::new() };

        self.wanted.remove(&project);
        self.last_project.clone_from(&project);
        self.is_surveying = true;
        let nodes = self.nodes.clone();
        let view = view.clone();

        vec![Box::pin(async move {
            let answers = ask_nodes(&nodes, &view, &project).await;

            let finish: FinishCall<Self> =
                Box::new(|surveyor, queue| surveyor.finish_survey(project, answers, queue));
            finish
        })]
    }
}
