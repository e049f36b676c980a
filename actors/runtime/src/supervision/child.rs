//! One supervised actor: runs its incarnations one after the other and follows the commands of its
//! tree.

use std::{
    cell::Cell,
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use tokio::{
    sync::{Notify, Semaphore},
    time::sleep,
};

use super::{
    Incarnation, Tree,
    logic::SupervisionDecision,
    registry::{ActorState, ActorStats},
    restartable::RestartableActor,
};

/// A longer poll is logged, because it blocks all other actors on the thread.
const POLL_LONG: Duration = Duration::from_millis(50);

/// A command from a tree to a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// Stay stopped until the next command.
    Pause,
    /// Start the next incarnation.
    Restart,
    /// Stop for good.
    Stop,
}

/// Sends commands from a tree to a child, and reports the end of the child.
pub(super) struct ChildControl {
    command: Cell<Option<Command>>,
    told: Notify,
    ended: Notify,
    has_ended: Cell<bool>,
}

impl ChildControl {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self {
            command: Cell::new(None),
            told: Notify::new(),
            ended: Notify::new(),
            has_ended: Cell::new(false),
        })
    }

    /// Replaces the pending command, except `Stop`, which is final.
    pub(super) fn send(&self, command: Command) {
        if self.command.get() != Some(Command::Stop) {
            self.command.set(Some(command));
        }
        self.told.notify_one();
    }

    /// Waits until the child has ended.
    pub(super) async fn ended(&self) {
        while !self.has_ended.get() {
            self.ended.notified().await;
        }
    }

    async fn next(&self) -> Command {
        loop {
            if let Some(command) = self.command.take() {
                return command;
            }
            self.told.notified().await;
        }
    }
}

/// Closes the mailbox and reports the end of the child when dropped, also if its task is aborted.
struct ExitGuard {
    control: Rc<ChildControl>,
    permits: Arc<Semaphore>,
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.permits.close();
        self.control.has_ended.set(true);
        self.control.ended.notify_waiters();
    }
}

/// Why an incarnation ended.
enum ExitReason {
    Failed(String),
    Commanded(Command),
}

pub(super) struct Child {
    actor: Box<dyn RestartableActor>,
    incarnation: Incarnation,
    record: Arc<ActorStats>,
    control: Rc<ChildControl>,
    tree: Tree,
    ending: ExitGuard,
}

impl Child {
    pub(super) fn new(
        actor: Box<dyn RestartableActor>,
        record: Arc<ActorStats>,
        permits: Arc<Semaphore>,
        control: Rc<ChildControl>,
        tree: Tree,
    ) -> Self {
        let ending = ExitGuard { control: control.clone(), permits };
        Self { actor, incarnation: Incarnation(0), record, control, tree, ending }
    }

    /// Runs incarnations until the tree sends `Stop`.
    pub(super) async fn run(mut self) {
        loop {
            let exit = match self.actor.start(self.incarnation) {
                Ok(()) => self.run_until_exit().await,
                Err(panic) => ExitReason::Failed(reason_of(panic)),
            };
            let mut command = match exit {
                ExitReason::Commanded(command) => command,
                ExitReason::Failed(reason) => self.wait_backoff(&reason).await,
            };
            while command == Command::Pause {
                self.record.set_state(ActorState::BackingOff);
                command = self.control.next().await;
            }
            if command == Command::Stop {
                break;
            }
            self.incarnation = Incarnation(self.incarnation.0 + 1);
            self.record.count_restart();
        }
        self.end();
    }

    /// Runs the actor until it fails or the tree sends a command.
    async fn run_until_exit(&mut self) -> ExitReason {
        let Self { actor, control, record, .. } = self;
        let mut command = Box::pin(control.next());
        poll_fn(|cx| {
            if let Poll::Ready(command) = command.as_mut().poll(cx) {
                return Poll::Ready(ExitReason::Commanded(command));
            }
            let began = wall_clock();
            let polled = catch_unwind(AssertUnwindSafe(|| actor.poll(cx)));
            record_poll_time(record, began.elapsed());
            match polled {
                Ok(Poll::Pending) => Poll::Pending,
                Ok(Poll::Ready(())) => {
                    Poll::Ready(ExitReason::Failed("actor stopped without a request".to_owned()))
                }
                Err(panic) => Poll::Ready(ExitReason::Failed(reason_of(panic))),
            }
        })
        .await
    }

    /// Waits for the back-off to elapse and returns the next command from the tree.
    async fn wait_backoff(&mut self, reason: &str) -> Command {
        tracing::error!(
            actor = self.record.path(),
            incarnation = self.incarnation.0,
            error = reason,
            "actor failed"
        );
        self.record.record_failure(reason);
        self.record.set_state(ActorState::BackingOff);
        match self.tree.child_failed(reason) {
            SupervisionDecision::Escalate => self.control.next().await,
            SupervisionDecision::Restart(after) => {
                tokio::select! {
                    biased;
                    command = self.control.next() => command,
                    () = sleep(after) => Command::Restart,
                }
            }
        }
    }

    fn end(self) {
        let Self { actor, record, tree, ending, .. } = self;
        record.set_state(ActorState::Stopped);
        // An actor can also panic while it is dropped.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(actor))) {
            let error = reason_of(panic);
            tracing::error!(actor = record.path(), error, "actor panicked during shutdown");
        }
        tree.child_stopped(&record);
        drop(ending);
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "measures the duration of a poll; no decision depends on it"
)]
fn wall_clock() -> std::time::Instant {
    std::time::Instant::now()
}

fn record_poll_time(record: &ActorStats, took: Duration) {
    record.record_poll(took);
    if took > POLL_LONG {
        let elapsed_ms = took.as_millis();
        tracing::warn!(actor = record.path(), elapsed_ms, "slow actor poll");
    }
}

/// Returns the text of a panic.
fn reason_of(panic: Box<dyn std::any::Any + Send>) -> String {
    match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => match panic.downcast::<&'static str>() {
            Ok(text) => (*text).to_owned(),
            Err(_) => "it panicked without a text".to_owned(),
        },
    }
}
