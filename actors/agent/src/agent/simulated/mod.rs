//! A simulated machine and a task database in memory, for tests of everything that runs tasks.

mod database;
mod engine;
mod restarts;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use futures_util::{
    future::{LocalBoxFuture, join_all},
    stream::{self, LocalBoxStream},
};
use protocol::{id::TaskId, swarm::container_exit::Cause, wire};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

pub use self::{database::MemoryDatabase, engine::EngineFault, restarts::RestartRecord};
use super::traits::{Controller, Executor, ExecutorError, LogLine, LogOptions, Payloads};

/// The exit code of a killed process.
const KILLED: i32 = 137;

/// The certificate information of a node without a certificate.
pub fn no_certificate() -> watch::Receiver<wire::NodeTlsInfo> {
    watch::Sender::default().subscribe()
}

/// A simulated machine. Clones share it, and its processes survive the daemon that started them.
#[derive(Clone, Default)]
pub struct SimulatedExecutor(Rc<State>);

#[derive(Default)]
struct State {
    description: RefCell<wire::NodeDescription>,
    /// Whether the machine fails to describe itself.
    is_mute: Cell<bool>,
    engine_fault: Cell<Option<EngineFault>>,
    /// How often the description was requested.
    looks: Cell<u32>,
    /// The duration of every operation.
    latency: Cell<Duration>,
    /// How much longer it takes to end a running process.
    stop_time: Cell<Duration>,
    /// How long a container is said to have been down when its exit is seen.
    time_since_exit: Cell<Duration>,
    ports: RefCell<Option<wire::PortStatus>>,
    processes: RefCell<BTreeMap<TaskId, Process>>,
    /// Notifies waiters when a process has changed.
    changed: Notify,
    /// The error that all operations of a task return.
    refusals: RefCell<BTreeMap<TaskId, ExecutorError>>,
    /// Tasks whose operations panic.
    cursed: RefCell<BTreeMap<TaskId, ()>>,
    /// All operations that were started, in order.
    journal: RefCell<Vec<(TaskId, &'static str)>>,
    /// What the last controller received.
    payloads: RefCell<Payloads>,
    at_work: RefCell<BTreeMap<TaskId, u32>>,
    overlapped: Cell<bool>,
    /// How many lines of output were read.
    lines_read: Cell<usize>,
    restarts: RefCell<Vec<RestartRecord>>,
    /// The tasks that have a restart permit.
    permits: RefCell<BTreeSet<TaskId>>,
}

#[derive(Clone, Debug, Default)]
struct Process {
    prepared: bool,
    /// How often it was started.
    starts: u32,
    /// Whether a hung engine hides the start from the node.
    is_unobserved: bool,
    /// The exit code, if the process has ended.
    exit_code: Option<i32>,
    /// Until when a child of the ended process lives on.
    survivor_until: Option<Instant>,
    /// Whether it had ended before the present daemon got its controller.
    has_ended_unobserved: bool,
    /// Whether its controller has been told that the task must stop.
    should_stop: bool,
    output: Vec<LogLine>,
}

impl Process {
    fn is_running(&self) -> bool {
        self.starts > 0 && self.exit_code.is_none()
    }
}

impl SimulatedExecutor {
    /// Creates a machine on which every operation takes `latency`.
    pub fn slow(latency: Duration) -> Self {
        let machine = Self::default();
        machine.0.latency.set(latency);
        machine
    }

    /// Makes processes take this much longer to stop, so that a replacement can arrive while its predecessor
    /// still runs.
    pub fn stop_slowly(&self, time: Duration) {
        self.0.stop_time.set(time);
    }

    /// Lets all tasks report these ports. The leader sends traffic only to tasks that report a relay.
    pub fn report_ports(&self, ports: wire::PortStatus) {
        self.0.ports.replace(Some(ports));
    }

    /// Changes the description of the machine.
    pub fn describe_as(&self, description: wire::NodeDescription) {
        *self.0.description.borrow_mut() = description;
    }

    /// Makes all later requests for the description fail.
    pub fn fail_describe(&self) {
        self.0.is_mute.set(true);
    }

    /// How often the description was requested.
    pub fn describe_count(&self) -> u32 {
        self.0.looks.get()
    }

    /// The tasks that are running.
    pub fn running(&self) -> Vec<TaskId> {
        let processes = self.0.processes.borrow();
        let running = processes.iter().filter(|(_, process)| process.is_running());
        running.map(|(task, _)| task.clone()).collect()
    }

    /// The tasks of which anything is left on the machine.
    pub fn present(&self) -> Vec<TaskId> {
        self.0.processes.borrow().keys().cloned().collect()
    }

    /// How often a task's process was started.
    pub fn starts(&self, task: &TaskId) -> u32 {
        self.0.processes.borrow().get(task).map_or(0, |process| process.starts)
    }

    /// Ends a running process.
    pub fn exit(&self, task: &TaskId, code: i32) {
        self.0.change(task, |process| process.exit_code = Some(code));
    }

    /// Adds a line to the output of a task.
    pub fn print(&self, task: &TaskId, line: LogLine) {
        self.0.change(task, |process| process.output.push(line));
    }

    /// How many lines of output were read, over all tasks.
    pub fn lines_read(&self) -> usize {
        self.0.lines_read.get()
    }

    /// Makes all later operations of a task fail.
    pub fn fail_operations(&self, task: &TaskId, error: ExecutorError) {
        self.0.refusals.borrow_mut().insert(task.clone(), error);
    }

    /// Reverts `fail_operations`.
    pub fn allow(&self, task: &TaskId) {
        self.0.refusals.borrow_mut().remove(task);
    }

    /// Makes all later operations of a task panic.
    pub fn panic_operations(&self, task: &TaskId) {
        self.0.cursed.borrow_mut().insert(task.clone(), ());
    }

    /// Reverts `panic_operations`.
    pub fn restore_operations(&self, task: &TaskId) {
        self.0.cursed.borrow_mut().remove(task);
    }

    /// The operations of a task that were started, in order.
    pub fn operations(&self, task: &TaskId) -> Vec<&'static str> {
        let journal = self.0.journal.borrow();
        journal.iter().filter(|(of, _)| of == task).map(|(_, operation)| *operation).collect()
    }

    /// The secrets and configs that controllers can use.
    pub fn payloads(&self) -> Payloads {
        self.0.payloads.borrow().clone()
    }

    /// Whether two operations of one task ever ran at the same time.
    pub fn overlapped(&self) -> bool {
        self.0.overlapped.get()
    }
}

impl State {
    fn change(&self, task: &TaskId, change: impl FnOnce(&mut Process)) {
        change(self.processes.borrow_mut().entry(task.clone()).or_default());
        self.changed.notify_waiters();
    }

    fn process(&self, task: &TaskId) -> Process {
        self.processes.borrow().get(task).cloned().unwrap_or_default()
    }

    /// Starts an operation: records it, waits for the latency, and returns the configured error.
    async fn begin(
        self: Rc<Self>,
        task: TaskId,
        operation: &'static str,
    ) -> Result<OperationGuard, ExecutorError> {
        self.journal.borrow_mut().push((task.clone(), operation));
        let at_work = OperationGuard::enter(self.clone(), task.clone());

        let mut duration = self.latency.get();
        if matches!(operation, "shutdown" | "remove") && self.process(&task).is_running() {
            duration += self.stop_time.get();
        }
        sleep(duration).await;
        self.call_engine(&task, operation).await?;

        assert!(!self.cursed.borrow().contains_key(&task), "the task is cursed");
        let refused = self.refusals.borrow().get(&task).cloned();
        refused.map_or(Ok(at_work), Err)
    }
}

/// A running operation. It ends when this value is dropped.
struct OperationGuard {
    state: Rc<State>,
    task: TaskId,
}

impl OperationGuard {
    fn enter(state: Rc<State>, task: TaskId) -> Self {
        let mut at_work = state.at_work.borrow_mut();
        let count = at_work.entry(task.clone()).or_default();
        *count += 1;
        if *count > 1 {
            state.overlapped.set(true);
        }
        drop(at_work);
        Self { state, task }
    }
}

impl Drop for OperationGuard {
    fn drop(&mut self) {
        *self.state.at_work.borrow_mut().entry(self.task.clone()).or_default() -= 1;
    }
}

impl Executor for SimulatedExecutor {
    fn describe(&self) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>> {
        self.0.looks.set(self.0.looks.get() + 1);
        let described = match self.0.is_mute.get() {
            true => Err(ExecutorError::Failed("it is mute".to_owned())),
            false => Ok(self.0.description_with_condition()),
        };
        Box::pin(async { described })
    }

    fn controller(
        &self,
        task: &wire::Task,
        payloads: &Payloads,
    ) -> Result<Rc<dyn Controller>, ExecutorError> {
        *self.0.payloads.borrow_mut() = payloads.clone();
        self.0.record_assignment(task);
        let task = TaskId::from(task.id.as_str());
        self.0.journal.borrow_mut().push((task.clone(), "resolve"));
        self.0.adopt(&task);
        Ok(Rc::new(SimulatedController { state: self.0.clone(), task }))
    }

    fn retain(
        &self,
        known: BTreeSet<TaskId>,
    ) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let mut unknown = self.present();
        unknown.retain(|task| !known.contains(task));
        let removals = unknown
            .into_iter()
            .map(|task| SimulatedController { state: self.0.clone(), task }.remove());
        let removals = join_all(removals.collect::<Vec<_>>());
        Box::pin(async move { removals.await.into_iter().collect() })
    }
}

struct SimulatedController {
    state: Rc<State>,
    task: TaskId,
}

type OperationFuture = LocalBoxFuture<'static, Result<(), ExecutorError>>;

impl SimulatedController {
    fn operate(
        &self,
        operation: &'static str,
        then: impl FnOnce(&State, &TaskId) -> Result<(), ExecutorError> + 'static,
    ) -> OperationFuture {
        let (state, task) = (self.state.clone(), self.task.clone());
        Box::pin(async move {
            let _at_work = state.clone().begin(task.clone(), operation).await?;
            then(&state, &task)
        })
    }
}

impl Controller for SimulatedController {
    fn update(&self, task: &wire::Task) -> OperationFuture {
        self.state.record_assignment(task);
        self.operate("update", |_, _| Ok(()))
    }

    fn pull(&self) -> OperationFuture {
        self.operate("pull", |_, _| Ok(()))
    }

    fn prepare(&self) -> OperationFuture {
        self.operate("prepare", |state, task| {
            if state.process(task).prepared {
                return Err(ExecutorError::AlreadyPrepared);
            }
            state.change(task, |process| process.prepared = true);
            Ok(())
        })
    }

    fn start(&self) -> OperationFuture {
        self.operate("start", |state, task| {
            if state.process(task).starts > 0 {
                return Err(ExecutorError::AlreadyStarted);
            }
            state.change(task, |process| process.starts += 1);
            Ok(())
        })
    }

    fn wait(&self) -> OperationFuture {
        let (state, task) = (self.state.clone(), self.task.clone());
        Box::pin(async move {
            let _at_work = state.clone().begin(task.clone(), "wait").await?;
            loop {
                let changed = state.changed.notified();
                match state.process(&task).exit_code {
                    None => changed.await,
                    Some(0) => return Ok(()),
                    Some(code) => return Err(ExecutorError::Exit { code, reason: None }),
                }
            }
        })
    }

    fn exit_cause(&self) -> Option<Cause> {
        self.state.exit_cause(&self.task)
    }

    fn time_since_exit(&self) -> Duration {
        self.state.time_since_exit.get()
    }

    fn await_last_process(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(sleep(self.state.process(&self.task).survivor_time()))
    }

    fn restart(&self) -> OperationFuture {
        self.operate("restart", |state, task| {
            state.restart(task);
            Ok(())
        })
    }

    fn shutdown(&self) -> OperationFuture {
        self.operate("shutdown", |state, task| {
            if state.process(task).is_running() {
                state.change(task, |process| process.exit_code = Some(KILLED));
            }
            Ok(())
        })
    }

    fn remove(&self) -> OperationFuture {
        self.operate("remove", |state, task| {
            state.processes.borrow_mut().remove(task);
            Ok(())
        })
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        let process = self.state.process(&self.task);
        (process.starts > 0 && !process.is_unobserved).then(|| wire::ContainerStatus {
            container_id: self.task.to_string(),
            pid: if process.is_running() { 1 } else { 0 },
            exit_code: process.exit_code.unwrap_or_default(),
            ..Default::default()
        })
    }

    fn port_status(&self) -> Option<wire::PortStatus> {
        self.state.ports.borrow().clone()
    }

    /// Ignores the options `stdout`, `stderr` and `since`.
    fn logs(&self, options: LogOptions) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        let (state, task) = (self.state.clone(), self.task.clone());
        let lines = state.process(&task).output.len();
        let tail = options.tail.and_then(|tail| usize::try_from(tail).ok());
        let first = tail.map_or(0, |tail| lines.saturating_sub(tail));
        Box::pin(stream::unfold(first, move |next| {
            let (state, task) = (state.clone(), task.clone());
            async move {
                loop {
                    let changed = state.changed.notified();
                    let process = state.process(&task);
                    if let Some(line) = process.output.get(next) {
                        state.lines_read.set(state.lines_read.get() + 1);
                        return Some((Ok(line.clone()), next + 1));
                    }
                    if !options.follow || process.exit_code.is_some() {
                        return None;
                    }
                    changed.await;
                }
            }
        }))
    }
}
