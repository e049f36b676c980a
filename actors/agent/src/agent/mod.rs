//! The agent: runs the tasks that managers assign to this node, and reports their statuses.
//!
//! The actor `Agent` holds the tasks and is the only writer of the task database. `session` talks
//! to managers, `reporter` sends statuses, `logs` publishes the logs of tasks, `exec` runs commands
//! in them, `volumes` publishes their cluster volumes, and one `task` actor per task drives its
//! controller.

mod abort_on_drop;
mod attached_run;
mod backoff;
mod copy_check;
mod database;
mod exec;
mod heartbeats;
mod log_archive;
mod logic;
mod logs;
mod networks;
mod payloads;
mod questions;
mod reporter;
mod routes;
mod saving;
mod session;
#[cfg(any(test, feature = "testing"))]
pub mod simulated;
mod slot_turn;
mod task;
pub mod traits;
mod usage;
mod volumes;

#[cfg(test)]
mod tests;

use std::{cell::OnceCell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, fut::wrap_future};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{ActorRegistry, Address, Tree, TreeFailed, fail},
};
use futures_util::{future::join, stream::poll_fn};
use protocol::{
    id::TaskId,
    wire::{self, assignments_message::Type},
};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

pub use abort_on_drop::AbortOnDrop;
pub use backoff::session_delay_limit;
use logic::TaskTable;
use logs::{TaskControllers, TaskLogPublisher};
pub use networks::follow_networks;
use reporter::{ReportStatuses, StatusReporter};
pub use session::AgentHandle;
use session::{ReopenSession, Session};
use task::TaskRunner;
use traits::{Executor, ManagerSelector, Payloads, SessionUpdate, TaskDatabase};
use volumes::AssignedVolumes;

/// The delay before a failed cleanup of unknown tasks is retried.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The delay before a task gets another actor, if the last one failed while ending the task.
const RUNNER_RESTART_DELAY: Duration = Duration::from_secs(10);

/// What an agent needs from outside.
#[derive(Clone)]
pub struct AgentDependencies {
    /// Connects the agent to managers.
    pub managers: Rc<dyn ManagerSelector>,
    /// Runs the tasks.
    pub executor: Rc<dyn Executor>,
    /// Published ports, networks and volumes.
    pub facilities: traits::NodeFacilities,
    /// Stores the tasks and their statuses across restarts of the daemon.
    pub database: Rc<dyn TaskDatabase>,
    /// What the node reports about its certificate. A root rotation waits for these reports.
    pub tls_info: watch::Receiver<wire::NodeTlsInfo>,
}

/// What the agent's actors share: its dependencies, the secrets, configs and logs of this node, and each
/// other's addresses.
struct AgentContext {
    dependencies: AgentDependencies,
    payloads: Payloads,
    volumes: AssignedVolumes,
    controllers: TaskControllers,
    usage: usage::SharedUsage,
    /// Why the task database cannot be written. The node description contains it.
    disk_error: watch::Sender<Option<String>>,
    environment: Environment,
    registry: ActorRegistry,
    /// Set once all actors are started, before any of them runs.
    peers: OnceCell<AgentActors>,
}

struct AgentActors {
    agent: Address<Agent>,
    reporter: Address<StatusReporter>,
    session: Address<Session>,
    logs: Address<TaskLogPublisher>,
}

impl AgentContext {
    fn peers(&self) -> &AgentActors {
        self.peers.get().expect("the actors run after all have been started")
    }
}

/// Starts the agent's actors in `tree`. Each task gets a separate root tree, so that an actor that
/// fails too often affects only its own task.
pub fn start(
    tree: &Tree,
    registry: ActorRegistry,
    dependencies: AgentDependencies,
    environment: Environment,
) -> AgentHandle {
    let controllers = TaskControllers::with_archive(dependencies.facilities.logs.clone());
    let shared = Rc::new(AgentContext {
        dependencies,
        payloads: Payloads::default(),
        volumes: AssignedVolumes::default(),
        controllers,
        usage: Rc::default(),
        disk_error: watch::Sender::default(),
        environment,
        registry,
        peers: OnceCell::new(),
    });
    let for_reporter = shared.clone();
    let reporter = tree.child("reporter", move |_| StatusReporter::new(for_reporter.clone()));
    let for_agent = shared.clone();
    let agent = tree.child("agent", move |_| Agent::new(for_agent.clone()));
    let for_session = shared.clone();
    let session =
        tree.child("session", move |incarnation| Session::new(for_session.clone(), incarnation));
    let controllers = shared.controllers.clone();
    let logs = tree.child("logs", move |_| TaskLogPublisher::new(controllers.clone()));
    let handle = AgentHandle { agent: agent.clone(), session: session.clone() };
    let filled = shared.peers.set(AgentActors { agent, reporter, session, logs });
    assert!(filled.is_ok(), "the actors are started once");
    handle
}

/// The actor that holds the tasks of this node.
pub struct Agent {
    shared: Rc<AgentContext>,
    task_table: TaskTable,
    tasks: BTreeMap<TaskId, RunningTask>,
    /// Takes the failures of the tasks' trees, one per tree at most. The trees share it, because
    /// actix polls all futures of an actor whenever one of them or a message wakes it.
    runner_failures: mpsc::UnboundedSender<RunnerFailed>,
    /// The other end, until the actor has started.
    failed_runners: Option<mpsc::UnboundedReceiver<RunnerFailed>>,
    /// The current batch, on its way to the database and from there to the reporter.
    saving: Option<AbortOnDrop>,
    /// How many writes in a row have failed.
    failed_writes: u32,
    /// Tasks without an actor that get another one after a delay.
    restarting: BTreeMap<TaskId, AbortOnDrop>,
    /// The cleanup of unknown tasks. It runs after the first complete assignment set of this
    /// incarnation, because the database may have been lost, and after every incomplete removal.
    cleanup: Option<AbortOnDrop>,
    /// How many cleanups in a row have failed.
    failed_cleanups: u32,
    /// Whether another cleanup follows the current one.
    sweep_again: bool,
    /// Whether this incarnation has received a complete assignment set.
    has_complete_set: bool,
    /// Whether the cluster has removed this node. The daemon is notified when all tasks are gone.
    is_removed: bool,
}

supervised!(Agent, mailbox = 1024);

/// The actor of a task. Dropping this value aborts the actor.
struct RunningTask {
    tree: Tree,
    address: Address<TaskRunner>,
}

impl Drop for RunningTask {
    fn drop(&mut self) {
        self.tree.abort();
    }
}

/// A task as the agent holds it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Assignment {
    /// The task, without its status and the bookkeeping of the managers.
    pub(crate) task: Arc<wire::Task>,
    /// The last observed status on this node.
    pub(crate) status: wire::TaskStatus,
    /// Whether the task is assigned to this node. If not, it is removed completely.
    pub(crate) is_assigned: bool,
}

/// Waits until the agent has restored the stored tasks. No session opens before that.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct AwaitRestored;

/// A manager has registered this node and needs all stored statuses.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Registered;

/// Applies the assignments of a manager.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct ApplyAssignments(wire::AssignmentsMessage);

/// Stops and removes all tasks, because the cluster has removed this node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct RemoveTasks;

/// Returns the assignment of a task, or `None` if the task is unknown.
#[derive(Debug, Message)]
#[rtype(result = "Option<Assignment>")]
struct GetAssignment(TaskId);

/// A task's status has changed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct TaskStatusChanged {
    task: TaskId,
    status: wire::TaskStatus,
}

/// The removal of an unassigned task has finished.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct TaskRemoved {
    task: TaskId,
    /// Whether the removal was complete.
    clean: bool,
}

/// The actor of a task has exhausted its restart budget.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct RunnerFailed {
    task: TaskId,
    reason: String,
}

impl Actor for Agent {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let mut failed = self.failed_runners.take().expect("an incarnation starts once");
        ctx.add_message_stream(poll_fn(move |context| failed.poll_recv(context)));
        ctx.run_interval(saving::DISK_CHECK_INTERVAL, Self::check_disk);
        let loaded = self.shared.dependencies.database.load();
        // The agent handles no messages until this completes.
        ctx.wait(wrap_future::<_, Self>(loaded).map(|stored, agent, ctx| {
            let stored = stored.unwrap_or_else(|error| fail(&error));
            let (table, commands) = TaskTable::restore(stored);
            agent.task_table = table;
            agent.run_commands(commands, ctx);
            agent.flush(ctx);
            agent.shared.usage.take();
            agent.sample_usage(tokio::time::Instant::now(), ctx);
            // A previous incarnation may not have saved what it received in its session, and only a
            // new session starts with a complete assignment set.
            agent.shared.peers().session.try_send(ReopenSession).ok();
        }));
    }
}

impl Handler<AwaitRestored> for Agent {
    type Result = ();

    fn handle(&mut self, _: AwaitRestored, _: &mut Self::Context) {}
}

impl Handler<Registered> for Agent {
    type Result = ();

    fn handle(&mut self, _: Registered, ctx: &mut Self::Context) {
        let statuses = ReportStatuses(self.task_table.stored_statuses());
        let submitted = self.shared.peers().reporter.send(statuses);
        ctx.spawn(wrap_future::<_, Self>(submitted).map(|_, _, _| ()));
    }
}

impl Handler<ApplyAssignments> for Agent {
    type Result = ();

    fn handle(&mut self, ApplyAssignments(message): ApplyAssignments, ctx: &mut Self::Context) {
        self.apply(message, ctx);
    }
}

impl Handler<RemoveTasks> for Agent {
    type Result = ();

    fn handle(&mut self, _: RemoveTasks, ctx: &mut Self::Context) {
        self.is_removed = true;
        let r#type = Type::Complete.into();
        self.apply(wire::AssignmentsMessage { r#type, ..Default::default() }, ctx);
    }
}

impl Handler<GetAssignment> for Agent {
    type Result = Option<Assignment>;

    fn handle(
        &mut self,
        GetAssignment(task): GetAssignment,
        _: &mut Self::Context,
    ) -> Self::Result {
        self.task_table.assignment(&task).cloned()
    }
}

impl Handler<TaskStatusChanged> for Agent {
    type Result = ();

    fn handle(
        &mut self,
        TaskStatusChanged { task, status }: TaskStatusChanged,
        ctx: &mut Self::Context,
    ) {
        self.task_table.record_status(&task, status);
        self.flush(ctx);
    }
}

impl Handler<TaskRemoved> for Agent {
    type Result = ();

    fn handle(&mut self, TaskRemoved { task, clean }: TaskRemoved, ctx: &mut Self::Context) {
        self.task_table.remove(&task);
        self.tasks.remove(&task);
        self.shared.controllers.remove(&task);
        self.flush(ctx);
        // The first complete assignment set starts a cleanup in any case.
        if !clean && self.has_complete_set {
            self.remove_unknown_tasks(ctx);
        }
    }
}

impl Handler<RunnerFailed> for Agent {
    type Result = ();

    fn handle(&mut self, RunnerFailed { task, reason }: RunnerFailed, ctx: &mut Self::Context) {
        self.tasks.remove(&task);
        if self.task_table.runner_failed(&task, &reason, self.shared.environment.clock.now()) {
            tracing::warn!(
                task_id = %task,
                error = reason,
                "task runner failed while stopping its task, retrying"
            );
            self.schedule_restart(task, ctx);
        }
        self.flush(ctx);
    }
}

impl Agent {
    fn new(shared: Rc<AgentContext>) -> Self {
        let (runner_failures, failed_runners) = mpsc::unbounded_channel();
        Self {
            shared,
            task_table: TaskTable::default(),
            tasks: BTreeMap::new(),
            runner_failures,
            failed_runners: Some(failed_runners),
            saving: None,
            failed_writes: 0,
            restarting: BTreeMap::new(),
            cleanup: None,
            failed_cleanups: 0,
            sweep_again: false,
            has_complete_set: false,
            is_removed: false,
        }
    }

    fn apply(&mut self, message: wire::AssignmentsMessage, ctx: &mut Context<Self>) {
        let is_complete = message.r#type() == Type::Complete;
        // A leader of Docker or of the previous release names no index.
        if message.log_index > 0 {
            self.shared.dependencies.database.set_seen_log_index(message.log_index);
        }

        // No task of the message starts before the database write that follows.
        self.shared.payloads.apply(&message);
        self.shared.volumes.apply(&message);
        self.task_table.apply(message);
        self.flush(ctx);
        if is_complete && !self.has_complete_set {
            self.has_complete_set = true;
            self.remove_unknown_tasks(ctx);
        }
    }

    /// Once all tasks of a removed node are gone, releases its volumes and networks and notifies the daemon.
    fn report_removal(&mut self, ctx: &mut Context<Self>) {
        let is_idle = self.saving.is_none() && self.cleanup.is_none() && self.task_table.is_empty();
        if self.is_removed && self.has_complete_set && is_idle {
            self.is_removed = false;
            let AgentDependencies { executor, facilities, .. } = &self.shared.dependencies;
            let released =
                join(volumes::unpublish_all(facilities.storage.clone()), executor.leave());
            ctx.spawn(wrap_future::<_, Self>(released).map(|_, agent, _| {
                agent.shared.dependencies.managers.apply_update(SessionUpdate::Removed);
            }));
        }
    }

    /// Removes what a previous daemon has left of tasks that are not in the task table. A cleanup
    /// in progress may take a grace period: it continues, and another one follows.
    fn remove_unknown_tasks(&mut self, ctx: &mut Context<Self>) {
        self.sweep_again = self.cleanup.is_some();
        if self.sweep_again {
            return;
        }
        let swept = self.shared.dependencies.executor.retain(self.task_table.task_ids());
        self.cleanup = Some(AbortOnDrop::spawn(ctx, swept, |agent, result, ctx| {
            let Err(error) = result else {
                agent.failed_cleanups = 0;
                return agent.cleanup_finished(agent.sweep_again, ctx);
            };
            agent.failed_cleanups = agent.failed_cleanups.saturating_add(1);
            tracing::warn!(%error, "cleanup of unknown tasks failed, retrying");
            let wait = sleep(CLEANUP_RETRY_DELAY);
            agent.cleanup = Some(AbortOnDrop::spawn(ctx, wait, |agent, (), ctx| {
                agent.cleanup_finished(true, ctx)
            }));
        }));
    }

    fn cleanup_finished(&mut self, again: bool, ctx: &mut Context<Self>) {
        self.cleanup = None;
        if again {
            self.remove_unknown_tasks(ctx);
        }
        self.report_removal(ctx);
    }

    fn start_task(&mut self, id: TaskId) {
        self.restarting.remove(&id);
        let (task, failures) = (id.clone(), self.runner_failures.clone());
        let tree = Tree::root(
            "agent/task",
            task::BUDGET,
            self.shared.registry.clone(),
            // If the agent has failed meanwhile, the receiver is gone. Its next incarnation starts
            // all tasks.
            move |TreeFailed { reason, .. }| drop(failures.send(RunnerFailed { task, reason })),
        );
        let (task, shared) = (id.clone(), self.shared.clone());
        let address = tree.child(id.as_str(), move |_| TaskRunner::new(task.clone(), &shared));
        self.tasks.insert(id, RunningTask { tree, address });
    }

    fn schedule_restart(&mut self, id: TaskId, ctx: &mut Context<Self>) {
        let task = id.clone();
        let restart =
            AbortOnDrop::spawn(ctx, sleep(RUNNER_RESTART_DELAY), move |agent: &mut Self, (), _| {
                agent.restarting.remove(&task);
                if agent.task_table.restart_runner(&task) {
                    agent.start_task(task);
                }
            });
        self.restarting.insert(id, restart);
    }
}
