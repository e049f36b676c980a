//! Copies the streams between a run and its client. When the client is lost, it discards the output and reports an
//! incomplete input, so that the run never waits for that client.

use std::{future::pending, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    future::join,
    stream::{self, LocalBoxStream},
};
use protocol::swarm::{ExecOutput, TerminalSize};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::{InputState, RunState, StartPhase, failed};
use crate::agent::{
    exec::MESSAGES_MAX,
    traits::{ExecControl, ExecStreams, ExecutorError},
};

/// How long the start of a run waits for its client. That is enough for a change of leader.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Ctrl-U and Ctrl-D: they discard a half-typed line, and end the input of a terminal for one read.
pub(super) const END_KEYS: &[u8] = b"\x15\x04";
const END_KEYS_INTERVAL: Duration = Duration::from_secs(1);

/// The exec session of a run's client.
pub(super) struct RunClient {
    pub(super) terminal: Option<TerminalSize>,
    pub(super) streams: ExecStreams,
    /// Gets whether the output was complete, after its last part.
    pub(super) result: oneshot::Sender<Result<(), ExecutorError>>,
}

impl RunClient {
    /// Returns a client that is lost from the beginning.
    fn absent() -> Self {
        let (_, controls) = mpsc::channel(1);
        let (output, _) = mpsc::channel(1);
        let (result, _) = oneshot::channel();
        let streams = ExecStreams { stdin: stream::pending().boxed_local(), controls, output };
        Self { terminal: None, streams, result }
    }
}

/// Serves a run until its output ends, or it is certain not to start.
pub(super) async fn run(state: Rc<RunState>, client: oneshot::Receiver<RunClient>) {
    let serve = async {
        state.await_phase(|phase| *phase == StartPhase::AwaitingClient).await;
        match timeout(CLIENT_TIMEOUT, client).await {
            // The client may have been lost while the task waited for a volume.
            Ok(Ok(client)) if !client.streams.controls.is_closed() => connect(&state, client).await,
            // The run could only fail, and might replace data with its empty input.
            _ if state.streams.has_piped_input() => {
                let error = failed("the client did not connect to send the input");
                state.phase.send_replace(StartPhase::Refused(error));
            }
            _ => connect(&state, RunClient::absent()).await,
        }
    };
    tokio::select! {
        biased;
        _ = state.await_phase(|phase| *phase == StartPhase::Abandoned) => {}
        () = serve => {}
    }
}

/// Attaches to the task, allows its start, and copies its streams to their end.
async fn connect(state: &Rc<RunState>, client: RunClient) {
    let RunClient { terminal, streams: client, result } = client;
    let terminal = state.streams.terminal.then(|| terminal.unwrap_or_default());
    let (presence, lost) = oneshot::channel::<()>();
    let (control, controls) = mpsc::channel(MESSAGES_MAX);
    let (output, mut outputs) = mpsc::channel(MESSAGES_MAX);
    let stdin = task_input(state, client.stdin, lost);

    let copy = match state.inner.attach(terminal, ExecStreams { stdin, controls, output }).await {
        Ok(copy) => copy,
        Err(error) => {
            state.phase.send_replace(phase_after(&error));
            result.send(Err(error)).ok();
            return;
        }
    };
    state.input.send_replace(InputState::Intact);
    state.phase.send_replace(StartPhase::Allowed);

    // A lost client is answered at once, which frees its session.
    let mut result = Some(result);
    let mut report = |outcome| {
        if let Some(result) = result.take() {
            result.send(outcome).ok();
        }
    };
    let deliver = async {
        let is_delivered = tokio::select! {
            biased;
            () = pass_controls(client.controls, control) => false,
            is_delivered = pass_output(&mut outputs, client.output) => is_delivered,
        };
        if !is_delivered {
            report(Err(failed("the client was lost")));
            drop(presence);
            while outputs.recv().await.is_some() {}
        }
    };
    let (copied, ()) = join(copy, deliver).await;

    if let Err(error) = &copied {
        handle_broken_copy(state, error).await;
    }
    report(copied);
}

/// Records that the input has ended with the connection, and keeps a repeated start from running without streams.
async fn handle_broken_copy(state: &RunState, error: &ExecutorError) {
    state.input.send_replace(InputState::Unknown);

    if *state.phase.borrow() == StartPhase::Allowed {
        state.phase.send_replace(phase_after(error));
        // A start that fails ends the relay instead, and has the better explanation.
        state.await_phase(|phase| *phase == StartPhase::Started).await;
    }
}

/// Returns what becomes of a start after the attempt to attach has failed.
fn phase_after(error: &ExecutorError) -> StartPhase {
    if *error == ExecutorError::AlreadyStarted {
        return StartPhase::Allowed;
    }
    StartPhase::Refused(failed(&format!("cannot connect to the task: {error}")))
}

/// Passes on sizes of the terminal until the client is lost.
async fn pass_controls(mut from: mpsc::Receiver<ExecControl>, to: mpsc::Sender<ExecControl>) {
    while let Some(control) = from.recv().await {
        to.send(control).await.ok();
    }
}

/// Passes on the output at the pace of the client. Returns whether the client has taken all of it.
async fn pass_output(from: &mut mpsc::Receiver<ExecOutput>, to: mpsc::Sender<ExecOutput>) -> bool {
    while let Some(message) = from.recv().await {
        if to.send(message).await.is_err() {
            return false;
        }
    }
    true
}

/// Returns the input of the program. Once `lost` has resolved, a terminal gets the keys that end a shell. Piped input
/// gets no end that the client has not sent, because the program would take it for complete.
fn task_input(
    state: &Rc<RunState>,
    stdin: LocalBoxStream<'static, Bytes>,
    lost: oneshot::Receiver<()>,
) -> LocalBoxStream<'static, Bytes> {
    if state.streams.terminal {
        let end_keys =
            stream::repeat(()).then(|()| sleep(END_KEYS_INTERVAL)).map(|()| END_KEYS.into());
        return stdin.chain(stream::pending()).take_until(lost).chain(end_keys).boxed_local();
    }
    if !state.streams.input {
        return stream::empty().boxed_local();
    }

    let parts =
        stream::unfold((state.clone(), stdin, lost), |(state, mut stdin, mut lost)| async move {
            // The input that has arrived comes first, because it may be complete.
            let part = tokio::select! {
                biased;
                part = stdin.next() => part?,
                _ = &mut lost => {
                    state.input.send_replace(InputState::CutOff);
                    return pending().await;
                }
            };
            Some((part, (state, stdin, lost)))
        });
    parts.boxed_local()
}
