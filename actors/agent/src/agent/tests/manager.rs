//! A manager that responds as the test specifies, and an agent that knows no other one.

use std::{
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering},
    },
    time::Duration,
};

use actors_runtime::{
    environment::{Clock, Entropy, Environment},
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use arc_swap::ArcSwapOption;
use futures_util::{StreamExt, stream};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    swarm::{ExecInput, ExecOffer, ExecOutput},
    wire::{self, TaskState, assignment::Item, assignments_message::Type},
};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{sleep, timeout},
};

use crate::agent::{
    AgentDependencies,
    simulated::{MemoryDatabase, SimulatedExecutor},
    start,
    traits::{Manager, ManagerError, ManagerFuture, ManagerSelector, ManagerStream, SessionUpdate},
};

/// A simulated manager. Clones share it.
#[derive(Clone)]
pub(super) struct Scripted(Arc<Inner>);

struct Inner {
    /// The assignment set. Every stream receives it when it opens and after every change.
    assigned: watch::Sender<Vec<Item>>,
    reported: watch::Sender<Vec<wire::update_task_status_request::TaskStatusUpdate>>,
    /// The number of calls that reported statuses, accepted or not.
    status_calls: AtomicU32,
    /// The error with which every call with a status of this task is refused.
    status_refusal: ArcSwapOption<(TaskId, ManagerError)>,
    /// Whether the manager responds.
    reachable: AtomicBool,
    /// Whether the node has replaced its certificate since the last session was opened.
    is_outdated: AtomicBool,
    /// Ends the open streams when the manager leaves.
    cut: Notify,
    sessions: watch::Sender<Vec<wire::SessionRequest>>,
    heartbeats: AtomicU32,
    /// The heartbeat period.
    period_seconds: AtomicI64,
    heard: watch::Sender<Vec<SessionUpdate>>,
    /// The error with which new sessions are refused.
    refusal: ArcSwapOption<ManagerError>,
    /// The messages about log subscriptions. Every stream receives all of them.
    subscriptions: watch::Sender<Vec<wire::SubscriptionMessage>>,
    published: watch::Sender<Vec<wire::PublishLogsMessage>>,
    /// Whether the manager receives published logs.
    receives_logs: watch::Sender<bool>,
    /// Whether each session is offered one exec session, whose client sends nothing.
    offers_execs: AtomicBool,
    /// The output of each exec session to which the agent has attached.
    execs: watch::Sender<Vec<mpsc::Receiver<ExecOutput>>>,
}

impl Default for Scripted {
    fn default() -> Self {
        Self(Arc::new(Inner {
            assigned: watch::Sender::default(),
            reported: watch::Sender::default(),
            status_calls: AtomicU32::new(0),
            status_refusal: ArcSwapOption::empty(),
            reachable: AtomicBool::new(true),
            is_outdated: AtomicBool::default(),
            cut: Notify::new(),
            sessions: watch::Sender::default(),
            heartbeats: AtomicU32::new(0),
            period_seconds: AtomicI64::new(5),
            heard: watch::Sender::default(),
            refusal: ArcSwapOption::empty(),
            subscriptions: watch::Sender::default(),
            published: watch::Sender::default(),
            receives_logs: watch::Sender::new(true),
            offers_execs: AtomicBool::default(),
            execs: watch::Sender::default(),
        }))
    }
}

impl Scripted {
    /// Replaces the assignment set by tasks.
    pub(super) fn assign(&self, tasks: &[wire::Task]) {
        self.assign_items(tasks.iter().cloned().map(Item::Task).collect());
    }

    /// Replaces the assignment set.
    pub(super) fn assign_items(&self, items: Vec<Item>) {
        self.0.assigned.send_replace(items);
    }

    /// Makes the manager unreachable and ends all sessions.
    pub(super) fn leave(&self) {
        self.0.reachable.store(false, Ordering::Relaxed);
        self.0.cut.notify_waiters();
    }

    pub(super) fn come_back(&self) {
        self.0.reachable.store(true, Ordering::Relaxed);
    }

    /// Ends all sessions and refuses new ones.
    pub(super) fn refuse(&self, error: ManagerError) {
        self.0.refusal.store(Some(Arc::new(error)));
        self.0.cut.notify_waiters();
    }

    /// The reported states of a task, in order.
    pub(super) fn reported(&self, task: &TaskId) -> Vec<TaskState> {
        self.statuses(task).iter().map(wire::TaskStatus::state).collect()
    }

    pub(super) fn statuses(&self, task: &TaskId) -> Vec<wire::TaskStatus> {
        let reported = self.0.reported.borrow();
        let of_task = reported.iter().filter(|update| update.task_id == task.as_str());
        of_task.filter_map(|update| update.status.clone()).collect()
    }

    /// How many calls have reported statuses.
    pub(super) fn status_calls(&self) -> u32 {
        self.0.status_calls.load(Ordering::Relaxed)
    }

    /// Refuses every call that contains a status of the task.
    pub(super) fn refuse_statuses(&self, task: TaskId, error: ManagerError) {
        self.0.status_refusal.store(Some(Arc::new((task, error))));
    }

    /// Accepts all statuses again.
    pub(super) fn accept_statuses(&self) {
        self.0.status_refusal.store(None);
    }

    /// Marks the certificate of the current connection as replaced.
    pub(super) fn is_behind(&self) {
        self.0.is_outdated.store(true, Ordering::Relaxed);
    }

    /// The requests of all sessions so far.
    pub(super) fn sessions(&self) -> Vec<wire::SessionRequest> {
        self.0.sessions.borrow().clone()
    }

    pub(super) fn beat_every(&self, seconds: i64) {
        self.0.period_seconds.store(seconds, Ordering::Relaxed);
    }

    pub(super) fn heartbeats(&self) -> u32 {
        self.0.heartbeats.load(Ordering::Relaxed)
    }

    /// The updates that the agent has passed on.
    pub(super) fn heard(&self) -> Vec<SessionUpdate> {
        self.0.heard.borrow().clone()
    }

    /// Sends a message about a log subscription.
    pub(super) fn subscribe(&self, message: wire::SubscriptionMessage) {
        self.0.subscriptions.send_modify(|messages| messages.push(message));
    }

    /// The published messages, in order.
    pub(super) fn published(&self) -> Vec<wire::PublishLogsMessage> {
        self.0.published.borrow().clone()
    }

    pub(super) fn receive_logs(&self, receives: bool) {
        self.0.receives_logs.send_replace(receives);
    }

    pub(super) fn offer_execs(&self) {
        self.0.offers_execs.store(true, Ordering::Relaxed);
    }

    /// How many exec sessions the agent still serves.
    pub(super) fn open_execs(&self) -> usize {
        self.0.execs.borrow().iter().filter(|outputs| !outputs.is_closed()).count()
    }

    fn check(&self) -> Result<(), ManagerError> {
        let reachable = self.0.reachable.load(Ordering::Relaxed);
        if reachable { Ok(()) } else { Err(ManagerError::Failed("unreachable".to_owned())) }
    }

    /// Ends a stream when the manager leaves.
    async fn left<T>(self) -> Result<T, ManagerError> {
        self.0.cut.notified().await;
        Err(ManagerError::Failed("gone".to_owned()))
    }
}

impl ManagerSelector for Scripted {
    fn select(&self) -> ManagerFuture<Arc<dyn Manager>> {
        let manager = self.clone();
        Box::pin(async move { manager.check().map(|()| Arc::new(manager) as Arc<dyn Manager>) })
    }

    fn apply_update(&self, update: SessionUpdate) {
        self.0.heard.send_modify(|updates| updates.push(update));
    }
}

impl Manager for Scripted {
    fn has_old_certificate(&self) -> bool {
        self.0.is_outdated.load(Ordering::Relaxed)
    }

    fn session(&self, request: wire::SessionRequest) -> ManagerStream<wire::SessionMessage> {
        let kept = request.session_id.clone();
        let session_id = if kept.is_empty() { "s1".to_owned() } else { kept };
        self.0.sessions.send_modify(|sessions| sessions.push(request));
        self.0.is_outdated.store(false, Ordering::Relaxed);
        let root_ca = "root".into();
        let first = wire::SessionMessage { session_id, root_ca, ..wire::SessionMessage::default() };
        if let Some(refusal) = self.0.refusal.load_full() {
            return Box::pin(stream::iter([Err(ManagerError::clone(&refusal))]));
        }
        let first = stream::iter([self.check().map(|()| first)]);
        Box::pin(first.chain(stream::once(self.clone().left())))
    }

    fn heartbeat(&self, _: wire::HeartbeatRequest) -> ManagerFuture<wire::HeartbeatResponse> {
        self.0.heartbeats.fetch_add(1, Ordering::Relaxed);
        let seconds = self.0.period_seconds.load(Ordering::Relaxed);
        let period = Some(prost_types::Duration { seconds, nanos: 0 });
        let answer = self.check().map(|()| wire::HeartbeatResponse { period });
        Box::pin(async { answer })
    }

    fn assignments(&self, _: wire::AssignmentsRequest) -> ManagerStream<wire::AssignmentsMessage> {
        let mut lists = self.0.assigned.subscribe();
        lists.mark_changed();
        Box::pin(stream::unfold(lists, |mut lists| async {
            lists.changed().await.ok()?;
            let items = lists.borrow_and_update().clone();
            let changes = items.into_iter().map(|item| wire::AssignmentChange {
                assignment: Some(wire::Assignment { item: Some(item) }),
                action: wire::assignment_change::AssignmentAction::Update.into(),
            });
            let message = wire::AssignmentsMessage {
                r#type: Type::Complete.into(),
                results_in: "1".to_owned(),
                changes: changes.collect(),
                ..Default::default()
            };
            Some((Ok(message), lists))
        }))
    }

    fn update_task_status(
        &self,
        request: wire::UpdateTaskStatusRequest,
    ) -> ManagerFuture<wire::UpdateTaskStatusResponse> {
        self.0.status_calls.fetch_add(1, Ordering::Relaxed);
        let refusal = self.0.status_refusal.load_full().filter(|refusal| {
            request.updates.iter().any(|update| update.task_id == refusal.0.as_str())
        });
        let accepted = refusal.map_or(Ok(()), |refusal| Err(refusal.1.clone()));
        let answer = self.check().and(accepted).map(|()| {
            self.0.reported.send_modify(|reported| reported.extend(request.updates));
            wire::UpdateTaskStatusResponse {}
        });
        Box::pin(async { answer })
    }

    fn listen_subscriptions(&self) -> ManagerStream<wire::SubscriptionMessage> {
        let messages = self.0.subscriptions.subscribe();
        Box::pin(stream::unfold((messages, 0), |(mut messages, next)| async move {
            let message = messages.wait_for(|all| all.len() > next).await.ok()?[next].clone();
            Some((Ok(message), (messages, next + 1)))
        }))
    }

    fn listen_execs(&self) -> ManagerStream<ExecOffer> {
        if !self.0.offers_execs.load(Ordering::Relaxed) {
            return Box::pin(stream::empty());
        }
        Box::pin(stream::iter([Ok(ExecOffer::default())]).chain(stream::pending()))
    }

    fn attach_exec(&self, outputs: mpsc::Receiver<ExecOutput>) -> ManagerStream<ExecInput> {
        self.0.execs.send_modify(|execs| execs.push(outputs));
        Box::pin(stream::pending())
    }

    fn publish_logs(
        &self,
        mut messages: mpsc::Receiver<wire::PublishLogsMessage>,
    ) -> ManagerFuture<()> {
        let manager = self.clone();
        Box::pin(async move {
            let mut receives = manager.0.receives_logs.subscribe();
            loop {
                receives.wait_for(|receives| *receives).await.ok();
                let Some(message) = messages.recv().await else { return Ok(()) };
                manager.0.published.send_modify(|all| all.push(message));
            }
        })
    }
}

struct Fixed;

impl Clock for Fixed {
    fn now(&self) -> Timestamp {
        Timestamp { seconds: 1, nanos: 0 }
    }
}

/// A node whose agent can be killed and started again.
#[derive(Clone, Default)]
pub(super) struct Node {
    pub(super) manager: Scripted,
    pub(super) machine: SimulatedExecutor,
    pub(super) database: MemoryDatabase,
    pub(super) tls_info: watch::Sender<wire::NodeTlsInfo>,
    pub(super) registry: ActorRegistry,
}

impl Node {
    /// Starts the agent of the daemon. Aborting the tree kills it.
    pub(super) fn boot(&self) -> Tree {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("agent", budget, self.registry.clone(), |lost| panic!("{lost}"));
        let dependencies = AgentDependencies {
            managers: Rc::new(self.manager.clone()),
            executor: Rc::new(self.machine.clone()),
            facilities: Default::default(),
            database: Rc::new(self.database.clone()),
            tls_info: self.tls_info.subscribe(),
        };
        let environment = Environment { clock: Arc::new(Fixed), entropy: Entropy::new(1) };
        start(&tree, self.registry.clone(), dependencies, environment);
        tree
    }

    pub(super) async fn until(&self, what: &str, reached: impl Fn(&Self) -> bool) {
        let reached = async {
            while !reached(self) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let bound = Duration::from_secs(120);
        assert!(timeout(bound, reached).await.is_ok(), "it never came to this: {what}");
    }

    /// Waits until this is the last state that the manager has received for the task.
    pub(super) async fn until_reported(&self, task: &TaskId, state: TaskState) {
        let last = |node: &Self| node.manager.reported(task).last() == Some(&state);
        self.until(state.as_str_name(), last).await;
    }
}

pub(super) fn task(id: &TaskId, desired: TaskState) -> wire::Task {
    wire::Task {
        id: id.to_string(),
        desired_state: desired.into(),
        status: Some(wire::TaskStatus {
            state: TaskState::Assigned.into(),
            ..wire::TaskStatus::default()
        }),
        ..wire::Task::default()
    }
}
