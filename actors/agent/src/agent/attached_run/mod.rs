//! The controller of a run whose standard streams are connected to a client (`docs/internals/design/runs.md`).
//!
//! It wraps the controller of the executor. It delays the start until the client has attached, and kills a task whose
//! input was cut off.

mod relay;
#[cfg(test)]
mod tests;

use std::{cell::Cell, future::ready, rc::Rc};

use futures_util::{future::LocalBoxFuture, stream::LocalBoxStream};
use protocol::{
    swarm::{ExecStart, RunStreams},
    wire,
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use self::relay::RunClient;
use super::traits::{Controller, ExecStreams, ExecutorError, LogLine, LogOptions};

type RunOperation = LocalBoxFuture<'static, Result<(), ExecutorError>>;

/// How far the start of a run has come in this daemon.
#[derive(Clone, Debug, PartialEq)]
enum StartPhase {
    NotRequested,
    AwaitingClient,
    /// The streams are connected, or an earlier daemon has started the program.
    Allowed,
    Refused(ExecutorError),
    Started,
    /// The task has ended without a start, so its output will never end by itself.
    Abandoned,
}

/// What is known about the input of the program.
#[derive(Clone, Copy, PartialEq)]
enum InputState {
    /// The input came from an earlier daemon, or over a connection that broke.
    Unknown,
    Intact,
    /// The client was lost before it had sent the end. The input stays open until the program is killed.
    CutOff,
}

/// What the controller of a run shares with the relay, the future that copies its streams.
struct RunState {
    inner: Rc<dyn Controller>,
    streams: RunStreams,
    phase: watch::Sender<StartPhase>,
    input: watch::Sender<InputState>,
}

impl RunState {
    /// Starts the program as soon as the relay allows it.
    async fn start(&self) -> Result<(), ExecutorError> {
        if *self.phase.borrow() == StartPhase::NotRequested {
            self.phase.send_replace(StartPhase::AwaitingClient);
        }
        let phase = self.await_phase(|phase| *phase != StartPhase::AwaitingClient).await;
        if let StartPhase::Refused(error) = phase {
            self.inner.shutdown().await?;
            self.phase.send_replace(StartPhase::Abandoned);
            return Err(error);
        }

        let result = self.inner.start().await;
        if matches!(result, Ok(()) | Err(ExecutorError::AlreadyStarted)) {
            self.phase.send_replace(StartPhase::Started);
        } else if matches!(result, Err(ExecutorError::Failed(_) | ExecutorError::Exit { .. })) {
            self.phase.send_replace(StartPhase::Abandoned);
        }
        result
    }

    /// Waits for the end of the program, whose success counts only if its input was intact.
    async fn wait(&self) -> Result<(), ExecutorError> {
        tokio::select! {
            biased;
            () = self.await_cut() => return Err(self.kill_after_cut().await),
            ended = self.inner.wait() => ended?,
        }

        if self.streams.has_piped_input() && *self.input.borrow() != InputState::Intact {
            return Err(failed("the input may be cut off: swarmd lost its connection to the task"));
        }
        Ok(())
    }

    async fn await_cut(&self) {
        let mut inputs = self.input.subscribe();
        let is_cut = |input: &InputState| *input == InputState::CutOff;
        inputs.wait_for(is_cut).await.expect("this value holds the sender");
    }

    /// Kills the program. Returns the error of its task, or an error after which the agent calls `wait` again.
    async fn kill_after_cut(&self) -> ExecutorError {
        if let Err(error) = self.inner.kill().await {
            return error;
        }

        match self.inner.wait().await {
            Ok(()) | Err(ExecutorError::Exit { .. }) => {
                failed("the input was cut off: the client was lost, so the command was killed")
            }
            Err(error) => error,
        }
    }

    async fn await_phase(&self, is_reached: impl FnMut(&StartPhase) -> bool) -> StartPhase {
        let mut phases = self.phase.subscribe();
        phases.wait_for(is_reached).await.expect("this value holds the sender").clone()
    }
}

/// The controller of a task that expects a client.
pub(super) struct AttachedRun {
    state: Rc<RunState>,
    /// Passes the first client to the relay.
    arrival: Cell<Option<oneshot::Sender<RunClient>>>,
}

impl AttachedRun {
    /// Wraps a controller. The returned future copies the streams, and must outlive sessions with managers.
    pub(super) fn wrap(
        inner: Rc<dyn Controller>,
        streams: RunStreams,
    ) -> (Self, LocalBoxFuture<'static, ()>) {
        let state = Rc::new(RunState {
            inner,
            streams,
            phase: watch::Sender::new(StartPhase::NotRequested),
            input: watch::Sender::new(InputState::Unknown),
        });
        let (arrival, client) = oneshot::channel();

        let relay = Box::pin(relay::run(state.clone(), client));
        (Self { state, arrival: Cell::new(Some(arrival)) }, relay)
    }
}

impl Controller for AttachedRun {
    fn update(&self, task: &wire::Task) -> RunOperation {
        self.state.inner.update(task)
    }

    fn pull(&self) -> RunOperation {
        self.state.inner.pull()
    }

    fn prepare(&self) -> RunOperation {
        self.state.inner.prepare()
    }

    fn start(&self) -> RunOperation {
        let state = self.state.clone();
        Box::pin(async move { state.start().await })
    }

    fn wait(&self) -> RunOperation {
        let state = self.state.clone();
        Box::pin(async move { state.wait().await })
    }

    fn shutdown(&self) -> RunOperation {
        if *self.state.phase.borrow() != StartPhase::Started {
            self.state.phase.send_replace(StartPhase::Abandoned);
        }
        self.state.inner.shutdown()
    }

    fn remove(&self) -> RunOperation {
        self.state.inner.remove()
    }

    fn advanced_at(&self) -> Option<Instant> {
        self.state.inner.advanced_at()
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        self.state.inner.container_status()
    }

    fn port_status(&self) -> Option<wire::PortStatus> {
        self.state.inner.port_status()
    }

    fn logs(&self, options: LogOptions) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        self.state.inner.logs(options)
    }

    /// Serves the client of the run, or runs a further command as in any other task.
    fn exec(
        &self,
        start: ExecStart,
        streams: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<i32, ExecutorError>> {
        if !start.attach {
            return self.state.inner.exec(start, streams);
        }

        let (result, copied) = oneshot::channel();
        let client = RunClient { terminal: start.terminal, streams, result };
        let is_accepted = self.arrival.take().is_some_and(|arrival| arrival.send(client).is_ok());
        if !is_accepted {
            return Box::pin(ready(Err(failed("the run no longer waits for a client"))));
        }

        let phase = self.state.phase.subscribe();
        Box::pin(async move {
            match copied.await {
                Ok(copied) => copied.map(|()| 0),
                // The task has ended without a start, and its status says why.
                Err(_) if *phase.borrow() == StartPhase::Abandoned => Ok(0),
                Err(_) => Err(failed("the task was removed from its node")),
            }
        })
    }
}

fn failed(reason: &str) -> ExecutorError {
    ExecutorError::Failed(reason.to_owned())
}
