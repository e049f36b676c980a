//! The actor of one task: runs one controller operation after the other and reports the results to
//! the agent. `logic.rs` decides which operation is next.

mod logic;
#[cfg(test)]
mod stall_tests;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, rc::Rc, sync::Arc, time::Duration};

use actix::{Actor, Context, Handler, Message};
use actors_runtime::{
    environment::Clock,
    supervised,
    supervision::{Address, RestartBudget},
};
use futures_util::{FutureExt, TryFutureExt, future::LocalBoxFuture};
use protocol::{id::TaskId, wire, wire::ContainerSpec};
use tokio::time::{Instant, sleep};

use super::{
    Agent, AgentContext, GetAssignment, TaskRemoved, TaskStatusChanged,
    abort_on_drop::AbortOnDrop,
    attached_run::AttachedRun,
    copy_check::{self, CopyChecker},
    logs::TaskControllers,
    slot_turn::await_turn,
    traits::{Controller, Executor, ExecutorError, Payloads},
    volumes::AssignedVolumes,
};

use logic::{
    Command, TaskEvent, TaskLifecycle,
    operations::{Operation, RuntimeStatus},
    stall::StallClock,
};

/// The restart budget of a task's actor. When it is exhausted, the task fails.
pub(super) const BUDGET: RestartBudget =
    RestartBudget { restarts: 3, window: Duration::from_secs(10) };

const RETRY_DELAY: Duration = Duration::from_secs(1);

type RunningOperation = LocalBoxFuture<'static, Result<(), ExecutorError>>;

/// The actor of one task. It holds no state of its own: each incarnation first requests the
/// assignment from the agent.
pub(super) struct TaskRunner {
    id: TaskId,
    agent: Address<Agent>,
    executor: Rc<dyn Executor>,
    payloads: Payloads,
    volumes: AssignedVolumes,
    copies: CopyChecker,
    controllers: TaskControllers,
    clock: Arc<dyn Clock>,
    lifecycle: Option<TaskLifecycle>,
    controller: Option<Rc<dyn Controller>>,
    stall: StallClock,
    /// Copies the streams of a run that has a client, across all operations.
    relay: Option<AbortOnDrop>,
    /// The running operation, or the delay before a retry.
    operation: Option<AbortOnDrop>,
    /// Requests to the agent, and statuses sent to it.
    fetching: Option<AbortOnDrop>,
    telling: Option<AbortOnDrop>,
    /// Whether the assignment has changed while it was being fetched.
    is_changed: bool,
}

supervised!(TaskRunner, mailbox = 4);

impl TaskRunner {
    pub(super) fn new(id: TaskId, shared: &AgentContext) -> Self {
        Self {
            id,
            agent: shared.peers().agent.clone(),
            executor: shared.dependencies.executor.clone(),
            payloads: shared.payloads.clone(),
            volumes: shared.volumes.clone(),
            copies: CopyChecker::new(shared.dependencies.facilities.storage.clone()),
            controllers: shared.controllers.clone(),
            clock: shared.environment.clock.clone(),
            lifecycle: None,
            controller: None,
            stall: StallClock::default(),
            relay: None,
            operation: None,
            fetching: None,
            telling: None,
            is_changed: false,
        }
    }
}

/// The agent may hold a new assignment for this task.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct AssignmentChanged;

impl Actor for TaskRunner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.fetch(ctx);
    }
}

impl Handler<AssignmentChanged> for TaskRunner {
    type Result = ();

    fn handle(&mut self, _: AssignmentChanged, ctx: &mut Self::Context) {
        if self.fetching.is_some() {
            self.is_changed = true;
        } else {
            self.fetch(ctx);
        }
    }
}

impl TaskRunner {
    fn fetch(&mut self, ctx: &mut Context<Self>) {
        let asked = self.agent.send(GetAssignment(self.id.clone()));
        self.fetching = Some(AbortOnDrop::spawn(ctx, asked, |task, answer, ctx| {
            task.fetching = None;
            // Without a reply or an assignment, the agent has failed or has finished with this
            // task. In both cases it ends this actor.
            let Ok(Some(assignment)) = answer else { return };
            match &mut task.lifecycle {
                Some(_) => task.step(TaskEvent::Assigned(assignment), ctx),
                None => {
                    let (lifecycle, commands) = TaskLifecycle::begin(assignment);
                    task.lifecycle = Some(lifecycle);
                    task.perform(commands, ctx);
                }
            }
            if std::mem::take(&mut task.is_changed) {
                task.fetch(ctx);
            }
        }));
    }

    fn step(&mut self, input: TaskEvent, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        let lifecycle = self.lifecycle.as_mut().expect("there is no input before the assignment");
        let commands = lifecycle.step(input, now);
        self.perform(commands, ctx);
    }

    fn perform(&mut self, commands: Vec<Command>, ctx: &mut Context<Self>) {
        let mut commands = VecDeque::from(commands);
        while let Some(command) = commands.pop_front() {
            match command {
                Command::Cancel => self.operation = None,
                Command::Run(operation) => self.run(operation, ctx),
                Command::Publish(status) => {
                    let changed = TaskStatusChanged { task: self.id.clone(), status };
                    let sent = self.agent.send(changed);
                    self.telling = Some(AbortOnDrop::spawn(ctx, sent, |task, _, ctx| {
                        task.step(TaskEvent::Published, ctx);
                    }));
                }
                Command::Retry => {
                    let wait = sleep(RETRY_DELAY);
                    self.operation = Some(AbortOnDrop::spawn(ctx, wait, |task, (), ctx| {
                        task.step(TaskEvent::RetryDue, ctx);
                    }));
                }
                Command::LogFailure(operation, error) => {
                    tracing::warn!(task_id = %self.id, ?operation, error, "task operation failed");
                }
                Command::Finish { clean } => {
                    let sent = self.agent.send(TaskRemoved { task: self.id.clone(), clean });
                    self.telling = Some(AbortOnDrop::spawn(ctx, sent, |_, _, _| {}));
                }
            }
        }
    }

    fn run(&mut self, operation: Operation, ctx: &mut Context<Self>) {
        tracing::debug!(task_id = %self.id, ?operation, "operation begins");
        let running = self.operate(operation, ctx);
        self.operation = Some(AbortOnDrop::spawn(ctx, running, |task, result, ctx| {
            let runtime = task.runtime_status(&result);
            task.step(TaskEvent::Ended(result, runtime), ctx);
        }));
    }

    /// Reads what the controller knows after an operation with this result.
    fn runtime_status(&mut self, result: &Result<(), ExecutorError>) -> RuntimeStatus {
        let Some(controller) = &self.controller else { return RuntimeStatus::default() };
        if result.is_err()
            && let Some(at) = controller.advanced_at()
        {
            self.stall.advance(at.into_std());
        }

        let mut runtime = RuntimeStatus {
            container: controller.container_status(),
            ports: controller.port_status(),
            obstacle: controller.obstacle(),
            is_stalled: false,
            exit_cause: controller.exit_cause(),
        };
        runtime.is_stalled = self.stall.is_stalled(result, &runtime, Instant::now().into_std());
        runtime
    }

    fn operate(&mut self, operation: Operation, ctx: &mut Context<Self>) -> RunningOperation {
        let lifecycle = self.lifecycle.as_ref().expect("operations follow the assignment");
        let task = lifecycle.task();
        self.stall.begin(task, operation, Instant::now().into_std());

        if operation == Operation::Resolve {
            let adopted = lifecycle.task_with_status();
            let resolved = self.executor.controller(&adopted, &self.payloads).map(|mut found| {
                self.stall.is_adopted = found.may_have_container();
                if let Some(streams) = task.container().and_then(ContainerSpec::run_streams) {
                    let (run, relay) = AttachedRun::wrap(found, streams);
                    self.relay =
                        Some(AbortOnDrop::spawn(ctx, relay, |runner, (), _| runner.relay = None));
                    found = Rc::new(run);
                }
                self.controllers.insert(task, found.clone());
                self.controller = Some(found);
            });
            return Box::pin(async { resolved });
        }
        let controller = self.controller.clone().expect("a task is resolved before anything else");
        match operation {
            Operation::Resolve | Operation::Advance(_) | Operation::Abandon => {
                Box::pin(async { Ok(()) })
            }
            Operation::Update => controller.update(task),
            Operation::Pull => controller.pull(),
            Operation::Prepare => {
                let prepare = self.copies.guard(task, move || controller.prepare());
                self.volumes.when_published(task, prepare)
            }
            // `Restart` has made the checks.
            Operation::Start if lifecycle.is_restarting() => controller.start(),
            Operation::Start => self.checked_start(task, move || controller.start()),
            Operation::Pause(delay) => {
                controller.hold();
                sleep(delay.saturating_sub(controller.time_since_exit())).map(Ok).boxed_local()
            }
            Operation::AwaitOutsideStart => controller.await_outside_start(),
            Operation::Restart => {
                let task = copy_check::for_restart(task);
                self.checked_start(&task, move || Box::pin(restart(controller)))
            }
            Operation::Wait => controller.wait(),
            Operation::Shutdown | Operation::GiveUp | Operation::End => controller.shutdown(),
            Operation::Remove => {
                let keeping = self.controllers.keep_log(self.id.clone());
                keeping.then(move |()| controller.remove()).boxed_local()
            }
        }
    }

    /// Runs `start` when the task has its volumes and its turn. A volume can be deleted while a prepared task waits.
    fn checked_start(
        &self,
        task: &wire::Task,
        start: impl FnOnce() -> RunningOperation + 'static,
    ) -> RunningOperation {
        let with_copies = self.copies.guard(task, start);
        let turn = await_turn(self.agent.clone(), self.id.clone());

        let in_turn = move || turn.and_then(move |()| with_copies()).boxed_local();
        self.volumes.when_published(task, in_turn)
    }
}

/// Starts a container again, once nothing of its last run can write any more (LAST-2).
async fn restart(controller: Rc<dyn Controller>) -> Result<(), ExecutorError> {
    if !injected_bug!(RestartsBesideSurvivor) {
        controller.await_last_process().await;
    }
    controller.restart().await
}
